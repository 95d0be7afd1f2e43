// The library that simulates a disk with slow flushes.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { SlowDisk } from "../../lab/slow-disk.js";

const folder = mkdtempSync(join(tmpdir(), "pgr-slow-disk-"));
after(() => rmSync(folder, { recursive: true, force: true }));

/** Milliseconds that fdatasync and fsync take together. */
const flush = `const fs = require("node:fs"), fd = fs.openSync("${join(folder, "file")}", "a"), since = performance.now();
  fs.fdatasyncSync(fd); fs.fsyncSync(fd); console.log(performance.now() - since)`;

test("each flush is delayed by the longest of the active delays", () => {
  const disk = new SlowDisk(folder);
  const environment = { ...process.env, ...disk.environment };
  const delayNs = () => new BigInt64Array(new Uint8Array(readFileSync(disk.environment.SLOW_DISK_FILE)).buffer)[0];
  const ends = [disk.slow(150), disk.slow(20)];
  const tookMs = Number(execFileSync(process.execPath, ["-e", flush], { env: environment, encoding: "utf8" }));
  assert.ok(tookMs >= 300, `${tookMs} ms`);
  ends[0]?.();
  assert.equal(delayNs(), 20_000_000n);
  ends[1]?.();
  assert.equal(delayNs(), 0n);
});
