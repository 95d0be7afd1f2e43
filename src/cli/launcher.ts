/**
 * The entry point of launcher.cjs, which runs the pg_replica.mjs beside it from V8's code cache. Parsing the program would take
 * half of the time of a short command, and every start of a server runs one. Without a usable cache, the program is parsed.
 */
import { createHash } from "node:crypto";
import { chmodSync, renameSync, rmSync, statSync, writeFileSync } from "node:fs";
import Module from "node:module";
import { dirname, join } from "node:path";
import { Script } from "node:vm";
import { readBytesSync, readTextSync } from "../storage/limited-read.js";

const launcher = process.argv[1] ?? "";
const programFile = join(dirname(launcher), "pg_replica.mjs");
const cacheFile = join(dirname(launcher), "launcher.cache");

/** The first lines of a bundle, of which the second names its build; see scripts/bundle.mjs. */
const headOf = (text: string) => /^#!.*\n\/\/ build .*\n/.exec(text)?.[0];

/** V8 would run damaged code, that of another source of the same length, or that of another build of Node.js. */
function checksumOf(head: string, code: Buffer): Buffer {
  const { size, mtimeMs } = statSync(process.execPath);
  const runtime = [process.version, process.versions.v8, size, Math.floor(mtimeMs / 1000)].join();
  return createHash("sha256").update(head).update(runtime).update(code).digest();
}
const checksumBytes = 32;

function readCache(head: string): Buffer | undefined {
  try {
    const cache = readBytesSync(cacheFile);
    const code = cache.subarray(checksumBytes);
    return checksumOf(head, code).equals(cache.subarray(0, checksumBytes)) ? code : undefined;
  } catch {
    return undefined;
  }
}

/** V8 saves the functions that have run. `prepare` loads most of the program before it finds that there is nothing to prepare. */
function warmUpAndSave(script: Script, head: string): void {
  process.argv.splice(2, Number.POSITIVE_INFINITY, "prepare", "-D", "/dev/null");
  const report = process.stderr.write.bind(process.stderr);
  process.stderr.write = () => true;
  process.once("exit", () => {
    const draft = `${cacheFile}.${process.pid}`;
    try {
      const code = script.createCachedData();
      writeFileSync(draft, Buffer.concat([checksumOf(head, code), code]));
      chmodSync(draft, 0o644);
      renameSync(draft, cacheFile);
      process.exitCode = 0;
    } catch (error) {
      rmSync(draft, { force: true });
      report(`error: could not write file "${cacheFile}": ${(error as Error).message}\n`);
      process.exitCode = 1;
    }
  });
}

const source = readTextSync(programFile, "latin1");
const head = headOf(source);
process.argv[1] = programFile;
if (head === undefined || head !== headOf(readTextSync(launcher, "latin1"))) {
  // An installation is under way, or an older release has been installed.
  Module.runMain();
} else {
  const isWriting = process.argv[2] === "--write-code-cache";
  const start = source.indexOf("\n(function");
  const script = new Script(source.slice(start), {
    filename: programFile,
    lineOffset: source.slice(0, start).split("\n").length - 1,
    cachedData: isWriting ? undefined : readCache(head),
  });
  if (isWriting) warmUpAndSave(script, head);
  Object.assign(globalThis, { PG_REPLICA_LAUNCHER: launcher });
  script.runInThisContext()(require);
}
