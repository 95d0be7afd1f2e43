// Checks that the agent's own bundle contains no code for rare work. Run by `npm run lint`.
import { bundleAgent } from "../bundle/node.mjs";

/** Paths that belong to the command or to a task. */
const excluded = [
  /^src\/(cli|page)\//,
  /^src\/agent\/adapters\/tasks\/(?!(child|features|protocol)\.ts)/,
  /^src\/features\/\w+\/(cli|tasks)\//,
  /^src\/postgres\/bootstrap\/(clone|init)\.ts/,
  /^src\/postgres\/generation\/(binaries|swap)\.ts/,
  /^src\/postgres\/checks\/archive\.ts/,
  /^src\/postgres\/client\/remote-server\.ts/,
  /^src\/postgres\/prepare\/(archive|clone-\w+|prepare|reclone|recover|rejoin|rewind|rewind-\w+)\.ts/,
];

/** The packages that the agent's sources may import. Each one stays in memory on every node. */
const packages = new Set(["@exodus/bytes", "ipaddr.js", "pg", "prom-client", "valibot"]);

const problems = [];
const { metafile } = await bundleAgent();
const [{ inputs: included }] = Object.values(metafile.outputs);
const isIncluded = (path) => included[path]?.bytesInOutput > 0;
const importersOf = (path) =>
  Object.keys(metafile.inputs).filter((from) => metafile.inputs[from].imports.some((one) => one.path === path));

for (const path of Object.keys(included).filter(isIncluded)) {
  if (excluded.some((pattern) => pattern.test(path))) {
    problems.push(`${path}: is in the agent's bundle, through ${importersOf(path).join(", ")}`);
  }
  for (const { path: target, original = "" } of path.startsWith("src/") ? metafile.inputs[path].imports : []) {
    const [name] = /^(@[^/]+\/)?[^/]*/.exec(original);
    if (target.startsWith("node_modules/") && !packages.has(name)) {
      problems.push(`${path}: brings the package "${name}" into the agent's bundle`);
    }
  }
}

for (const problem of problems) console.error(problem);
if (problems.length > 0) console.error("Run rare work as a task; see docs/contributing/tasks.md.");
process.exit(problems.length === 0 ? 0 : 1);
