// Usage: node test/stored/generate.mjs COMMIT
//
// Lets the release at COMMIT write its files, and saves them as releases/VERSION.json. See "Stored formats" in
// docs/contributing/releasing.md.
import { execFileSync } from "node:child_process";
import {
  lstatSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import os from "node:os";
import { join } from "node:path";
import { brotliCompressSync } from "node:zlib";
import * as consensus from "./consensus.mjs";
import { migratedSamples } from "./migrated.mjs";
import * as node from "./node.mjs";
import { OldRelease } from "./old-release.mjs";
import * as proxy from "./proxy.mjs";
import * as repository from "./repository.mjs";

/** Each writes into `root`, and returns the values that it gave to the release, or null if the release has no such files. */
const samples = { ...consensus, ...node, ...proxy, ...repository, ...migratedSamples };
const longestText = 8192;

const commit = execFileSync("git", ["rev-parse", "--verify", `${process.argv[2]}^{commit}`], {
  encoding: "utf8",
}).trim();
const directory = mkdtempSync(join(os.tmpdir(), "stored-"));
const root = join(directory, "root");

// The files must not describe the machine that wrote them.
Object.assign(os, { hostname: () => "app1", userInfo: () => ({ username: "postgres" }) });
syncBuiltinESMExports();
process.umask(0o022);

function packEntry(path) {
  const stats = lstatSync(path);
  if (stats.isSymbolicLink()) return { link: readlinkSync(path) };
  const mode = (stats.mode & 0o777).toString(8);
  if (stats.isDirectory()) return { mode };
  const bytes = readFileSync(path);
  if (bytes.length <= longestText && !bytes.includes(0)) return { mode, text: bytes.toString() };
  if (bytes.includes(root)) throw new Error(`"${path}" names the temporary directory`);
  return { mode, brotli: brotliCompressSync(bytes).toString("base64") };
}

try {
  const release = await OldRelease.load(commit, directory, root);
  const lines = [];
  for (const [name, write] of Object.entries(samples)) {
    mkdirSync(root);
    const given = await write(release, root);
    const paths = readdirSync(root, { recursive: true }).sort();
    // One line for each file, so that a search finds a file together with its content.
    const files = paths.map((path) => `\n    "${path}": ${JSON.stringify(packEntry(join(root, path)))}`);
    if (given !== null) lines.push(`\n  "${name}": {"given": ${JSON.stringify(given)}, "files": {${files}\n  }}`);
    rmSync(root, { recursive: true });
  }
  const text = `{"commit": "${commit}", "samples": {${lines}\n}}\n`.replaceAll(root, "/@ROOT@");
  writeFileSync(new URL(`releases/${release.version}.json`, import.meta.url), text);
} finally {
  rmSync(directory, { recursive: true });
}
