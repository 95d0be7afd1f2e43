// Bundles the agent and the CLI into dist/pg_replica.mjs. With --standalone FILE, writes the input for standalone.sh.
import { chmodSync, readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { build, transform } from "esbuild";

/** Resolves a path in the repository. */
const file = (path) => fileURLToPath(new URL(`../${path}`, import.meta.url));

/** The status page, which is embedded in the agent so that it needs no other files. */
async function page() {
  const { outputFiles } = await build({
    absWorkingDir: file("."),
    entryPoints: [file("src/page/main.ts")],
    write: false,
    bundle: true,
    minify: true,
    platform: "browser",
    target: ["chrome100", "firefox100", "safari15"],
    format: "iife",
    legalComments: "none",
  });
  const read = (path) => readFileSync(file(path), "utf8");
  const style = await transform(read("node_modules/uplot/dist/uPlot.min.css") + read("src/page/page.css"), {
    loader: "css",
    minify: true,
  });
  return {
    html: read("src/page/index.html"),
    script: outputFiles[0].text,
    style: style.code,
    icon: read("src/page/icon.svg"),
  };
}

const { version } = JSON.parse(readFileSync(file("package.json"), "utf8"));
const common = {
  // Makes the output independent of the current directory.
  absWorkingDir: file("."),
  entryPoints: [file("src/cli/main.ts")],
  bundle: true,
  platform: "node",
  target: "node20",
  // scripts/package.sh links node_modules into its build directory. The link's target must not appear in the bundle.
  preserveSymlinks: true,
  external: ["pg-native"],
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
    "globalThis.PG_REPLICA_PAGE": JSON.stringify(await page()),
    // node-postgres probes its runtime. Without this, Node.js 20 would load all of fetch() to answer.
    navigator: JSON.stringify({ userAgent: "Node.js" }),
  },
  legalComments: "none",
};

if (process.argv[2] === "--standalone") {
  await build({
    ...common,
    define: { ...common.define, "globalThis.PG_REPLICA_STANDALONE": "true" },
    outfile: process.argv[3],
  });
} else {
  await build({
    ...common,
    outfile: file("dist/pg_replica.mjs"),
    banner: {
      js: '#!/usr/bin/env node\nimport { createRequire as pgReplicaCreateRequire } from "node:module";\nconst require = pgReplicaCreateRequire(import.meta.url);',
    },
  });
  chmodSync(file("dist/pg_replica.mjs"), 0o755);
  // esbuild escapes such characters in strings, but not in regular expressions.
  const wide = /[\u0100-\uffff].*/.exec(readFileSync(file("dist/pg_replica.mjs"), "utf8"));
  if (wide !== null)
    throw new Error(`write this character as an escape, or the agent's source doubles in memory: ${wide[0]}`);
}
