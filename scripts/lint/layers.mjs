// Checks which folders of src/ and simulation/ import which, and that no files or folders form a cycle. Also runs the
// checks of critical-files.mjs. Run by `npm run lint`.
import { readFileSync } from "node:fs";
import { dirname, join, relative, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { criticalPage, criticalProblems, parseCriticalFiles } from "./critical-files.mjs";
import { importCycles, readTree } from "./imports.mjs";
import { promiseProblems, simulationProblems } from "./simulation-layers.mjs";

/** folder -> folders of src/ that it may import from, and whether it may import any package or Node's own modules. */
const rules = {
  raft: { folders: [], outside: false },
  control: { folders: ["raft"], outside: false },
  lifecycle: { folders: ["raft", "control"], outside: false },
  storage: { folders: ["raft", "control", "lifecycle"], outside: true },
  transport: { folders: ["raft", "control", "storage"], outside: true },
  postgres: { folders: ["control", "lifecycle", "storage"], outside: true },
  http: { folders: ["control", "raft", "transport"], outside: true },
  page: { folders: ["http", "control"], outside: true },
  agent: { folders: ["raft", "control", "lifecycle", "storage", "transport", "postgres", "http"], outside: true },
  cli: {
    folders: ["raft", "control", "lifecycle", "storage", "transport", "postgres", "http", "agent"],
    outside: true,
  },
};

/** Packages that do no I/O and use neither clocks nor randomness. Every layer may import them. */
const purePackages = new Set(["ipaddr.js", "valibot"]);

/** A folder of a feature follows the rules of this folder of the core. */
const featureParts = {
  state: "control",
  agent: "agent",
  adapters: "agent/adapters",
  tasks: "agent/adapters",
  http: "http",
  cli: "cli",
};
const asCore = (path) =>
  path
    .replace(/^features\/\w+\/(\w+)\//, (_, part) => `${featureParts[part] ?? part}/`)
    .replace(/^(app|features)\//, "cli/");

/** feature -> the other features that it may import. */
const featureNeeds = {
  backups: [],
  compare: [],
  proxy: [],
  rotation: ["proxy"],
  upgrade: ["backups", "proxy"],
  restore: ["backups", "proxy", "rotation"],
};
const featureOf = (path) => /^features\/(\w+)\//.exec(path)?.[1];

/** Returns why `file` may not import `path`, as far as features are concerned. */
function featureProblem(file, path) {
  const [own, reached] = [featureOf(file), featureOf(path)];
  if (file.startsWith("app/"))
    return reached && file !== "app/features.ts" ? "only the list may import a feature" : null;
  if (path.startsWith("app/")) return "nothing may import from app";
  if (!file.startsWith("features/")) return path.startsWith("features/") ? "the core may not import a feature" : null;
  return !reached || reached === own || featureNeeds[own]?.includes(reached) ? null : `${own} may not use ${reached}`;
}

/** The agent's entry points and adapters. The rest of the agent runs in the simulator and must use its `Environment`. */
const isAdapter = (path) => asCore(path).startsWith("agent/adapters/");

/** The only values that the rest of the agent may import from layers that do I/O. */
const pureImports = new Set([
  ...["Queue", "ServerError", "isFullDisk", "checkMeta", "parseFindings"],
  ...["parseConninfo", "secretsIn", "withoutSecrets", "withParameters", "receiverConninfo", "requiresTls"],
  ...["withRequiredTls", "withRemoteTls", "lacksTls"],
  ...["ConninfoError", "describeConninfo", "isCertifiableHost", "isCertifiableName"],
  ...["LoginError", "expandHosts", "serverName", "upstreamFile", "upstreamDsn", "upstreamProblem"],
  ...["describeFiles", "isSlotOf", "memberName", "memberSlotName", "formatSyncList", "parseSyncList"],
  ...["adoptionFile", "damageAcceptedFile", "checkFeatureGossip"],
]);
const ambientIo =
  /\b(?:set(?:Timeout|Interval|Immediate)|Date\.now|new Date\(\)|Math\.random|AbortSignal\.timeout|(?:fetch|import)\(|(?:process|performance|crypto|console)\.(?!js")\w+)/g;

/** Returns what a file of the agent uses without going through its environment. */
function bypasses(file, text) {
  const code = text.replace(/^\s*(?:\/\/|\/?\*).*$/gm, "");
  // The simulator loads each feature's running part in advance.
  const found = code.replace('load: once(async () => (await import("./running.js"))', "").match(ambientIo) ?? [];
  for (const [, clause, target] of code.matchAll(/^(?:import|export) (?!type )([^;"]*) from "([^"]+)"/gm)) {
    const path = relative(root, resolve(root, dirname(file), target)).replace(/\.js$/, ".ts");
    if (purePackages.has(target)) continue;
    if (!target.startsWith(".") || isAdapter(path)) found.push(target);
    else if (!/^(agent|control|lifecycle|raft)\//.test(asCore(path))) {
      found.push(
        ...clause
          .replace(/\btype \w+/g, "")
          .match(/\w+/g)
          .filter((name) => !pureImports.has(name)),
      );
    }
  }
  return found;
}

const root = fileURLToPath(new URL("../../src", import.meta.url));
const problems = [];
const tree = readTree(root);
for (const [file, { text, imports }] of tree) {
  const folder = asCore(file).split("/")[0];
  const rule = rules[folder];
  if (rule === undefined) {
    problems.push(`src/${file}: no layer rule for folder "${folder}"`);
    continue;
  }
  for (const name of folder === "agent" && !isAdapter(file) ? bypasses(file, text) : []) {
    problems.push(`src/${file}: uses "${name}"; only entry points and adapters may bypass the agent's Environment`);
  }
  if (/^import \{[^}]*\breadFile(?:Sync)?\b[^}]*\} from "node:fs/m.test(text)) {
    problems.push(`src/${file}: reads a file without a size limit; use src/storage/limited-read.ts`);
  }
  for (const { target, path } of imports) {
    if (path === null) {
      if (!rule.outside && !purePackages.has(target))
        problems.push(`src/${file}: imports "${target}"; ${folder} may import only packages that do no I/O`);
      continue;
    }
    const problem = featureProblem(file, path);
    if (problem !== null) problems.push(`src/${file}: ${problem} ("${target}")`);
    const reached = asCore(path).split("/")[0];
    if (reached !== folder && !rule.folders.includes(reached)) {
      problems.push(`src/${file}: ${folder} may not import from ${reached} ("${target}")`);
    }
  }
}

const simulation = readTree(join(root, "../simulation"));
const repository = dirname(root);
const critical = parseCriticalFiles(readFileSync(join(repository, criticalPage), "utf8"), repository);
problems.push(
  ...criticalProblems(tree, Object.values(critical).flat(), repository),
  ...importCycles("src", tree),
  ...simulationProblems(simulation),
  ...promiseProblems("simulation", simulation, ["checks/promise/"]),
  ...promiseProblems("test/chaos", readTree(join(repository, "test/chaos")), ["checks/", "promise.ts"]),
  ...importCycles("simulation", simulation),
);

for (const problem of problems) console.error(problem);
process.exit(problems.length === 0 ? 0 : 1);
