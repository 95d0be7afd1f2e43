import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { mkdtempSync, readFileSync, rmSync, truncateSync, writeFileSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Readable } from "node:stream";
import { after, test } from "node:test";
import { readCredentials } from "../../../src/cli/client/credentials.js";
import { maxFileBytes, readBytes, readBytesSync, readStream, readText } from "../../../src/storage/limited-read.js";

const directory = mkdtempSync(join(tmpdir(), "pg_replica-read-"));
after(() => rmSync(directory, { recursive: true }));
const path = join(directory, "file");
const tooLarge = { code: "EFBIG", message: /is larger than the limit of 16 MB/ };

test("a file up to the limit is read whole", async () => {
  for (const size of [0, 1, 4096, 4097, maxFileBytes]) {
    const content = randomBytes(size);
    writeFileSync(path, content);
    assert(readBytesSync(path).equals(content), `${size} bytes`);
    assert((await readBytes(path)).equals(content), `${size} bytes`);
  }
});

test("files that report no size are read whole", async () => {
  assert.equal(await readText("/proc/self/mountinfo"), readFileSync("/proc/self/mountinfo", "utf8"));
  const pipe = join(directory, "pipe");
  execFileSync("mkfifo", [pipe]);
  const content = randomBytes(200_000);
  const [read] = await Promise.all([readBytes(pipe), writeFile(pipe, content)]);
  assert(read.equals(content));
});

test("a larger file, an endless device and an endless stream are refused", async () => {
  for (const size of [maxFileBytes + 1, 2 ** 40]) {
    truncateSync(path, size);
    assert.throws(() => readBytesSync(path), tooLarge);
    await assert.rejects(readBytes(path), tooLarge);
  }
  assert.throws(() => readBytesSync("/dev/zero"), tooLarge);
  await assert.rejects(readBytes("/dev/zero"), tooLarge);
  const endless = new Readable({ read: () => endless.push(Buffer.alloc(65_536)) });
  await assert.rejects(readStream(endless, "standard input"), tooLarge);
});

test("an option that names an endless file is refused with its name", async () => {
  const flags = { tlsCertFile: "/dev/zero", tlsKeyFile: path, tlsCaFile: path };
  await assert.rejects(readCredentials(flags), { message: /larger than the limit/, hint: "Check --tls-cert-file." });
});
