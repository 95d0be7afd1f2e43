// Makes dist/pg_replica.mjs: the agent and the CLI in one file, as `make install` puts it beside the extension. With
// --standalone FILE the script for scripts/standalone.sh.
import { chmodSync, readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { build, transform } from "esbuild";

/** Of the repository, whose path may hold blanks. */
const file = (path) => fileURLToPath(new URL(`../${path}`, import.meta.url));

/** The live page, as text to be carried in the agent: it works without internet and without other files. */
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
  // The same text whatever the current directory is: paths in its comments are relative to this.
  absWorkingDir: file("."),
  entryPoints: [file("src/cli/main.ts")],
  bundle: true,
  platform: "node",
  target: "node20",
  external: ["pg-native"],
  // Node's own modules by require(), when a command comes to need them: imports would load those of all commands at every start.
  // And a program inside of the binary of Node.js has nothing else.
  format: "cjs",
  supported: { "dynamic-import": false },
  // The agent keeps its program's text in memory, and all of it with two bytes a character if one comment has an odd one.
  // Names stay, for the traces of errors.
  minifyWhitespace: true,
  minifySyntax: true,
  lineLimit: 160,
  define: {
    "globalThis.PG_REPLICA_VERSION": JSON.stringify(version),
    "globalThis.PG_REPLICA_PAGE": JSON.stringify(await page()),
    // node-postgres asks where it runs. Without this, Node.js 20 loads all of fetch() for the answer.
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
}
