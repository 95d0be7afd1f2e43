// Bundles one program for Node.js.
import { readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { build, transform } from "esbuild";

/** Resolves a path in the repository. */
export const file = (path) => fileURLToPath(new URL(`../../${path}`, import.meta.url));

const agentEntry = "src/app/agent-main.ts";

/** The parts of the features that each program never loads, as their `import()` names them. */
const unusedParts = {
  [agentEntry]: /^\.\/(cli|tasks)\//,
  "src/app/tasks-main.ts": /^\.\/(cli\/|http\/|adapters\/|running\.js)/,
};

const leaveOut = (filter) => ({
  name: "unused parts of features",
  setup: ({ onResolve }) =>
    onResolve({ filter }, ({ kind, importer }) =>
      kind === "dynamic-import" && importer.includes("/src/features/") ? { external: true } : undefined,
    ),
});

const { version, engines } = JSON.parse(readFileSync(file("package.json"), "utf8"));
const oldestNode = engines.node.replace(">=", "");
const target = `node${oldestNode}`;

const asNumber = (release) => release.split(".").reduce((major, minor) => major * 1000 + Number(minor));

/** Comes first in every program. An older Node.js might otherwise run until a failover needs a function that it lacks. */
const versionCheck = `if (process.versions.node.split(".", 2).reduce((major, minor) => major * 1000 + +minor) < ${asNumber(oldestNode)}) {
  console.error(\`error: \${process.execPath} is Node.js \${process.versions.node}, which is too old for pg_replica
hint: Install Node.js ${oldestNode} or later, and then install pg_replica again. Check pg_replica.node_path and PG_REPLICA_NODE_PATH if they are set.\`);
  process.exit(1);
}`;

/** Returns the program's text, and esbuild's account of its inputs. */
export async function bundle(entry, define = {}) {
  const { outputFiles, metafile } = await build({
    // Makes the output independent of the current directory.
    absWorkingDir: file("."),
    entryPoints: [file(entry)],
    write: false,
    metafile: true,
    bundle: true,
    platform: "node",
    target,
    banner: { js: `"use strict";${versionCheck}` },
    // scripts/package.sh links node_modules into its build directory. The link's target must not appear in the bundle.
    preserveSymlinks: true,
    external: ["pg-native"],
    plugins: entry in unusedParts ? [leaveOut(unusedParts[entry])] : [],
    // require() loads a built-in module only when a command needs it, and is all that a standalone executable supports.
    format: "cjs",
    supported: { "dynamic-import": false },
    // V8 keeps the source in memory, at twice the size if any comment has a non-Latin-1 character. Names are kept for
    // stack traces.
    minifyWhitespace: true,
    minifySyntax: true,
    lineLimit: 160,
    define: {
      "globalThis.PG_REPLICA_VERSION": JSON.stringify(version),
      ...define,
    },
    legalComments: "none",
  });
  const { text } = outputFiles[0];
  // The launcher reads the program as ASCII. esbuild escapes other characters in strings, but not in regular expressions.
  const wide = /[\u0080-\uffff].*/.exec(text);
  if (wide !== null) throw new Error(`write this character as an escape: ${wide[0]}`);
  return { text, metafile };
}

/** The agent's source stays in memory, so local names are shortened. Top-level names are kept for stack traces. */
export async function bundleAgent() {
  const { text, metafile } = await bundle(agentEntry);
  const { code } = await transform(text, { minify: true, lineLimit: 160, target });
  return { text: code, metafile };
}
