import assert from "node:assert/strict";
import { chmod, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { loadHttpToken, requirePrivate } from "../../../../src/agent/adapters/credentials.js";
import type { AgentConfig } from "../../../../src/control/config/agent-config.js";

let directory = "";
before(async () => {
  directory = await mkdtemp(join(tmpdir(), "pgr-token-"));
});
after(() => rm(directory, { recursive: true }));

const load = (httpTokenFile: string) =>
  loadHttpToken({ httpTokenFile, server: { pgdata: directory } } as unknown as AgentConfig);

async function file(text: string, mode: number): Promise<string> {
  const path = join(directory, "token");
  await writeFile(path, text);
  await chmod(path, mode);
  return "token";
}

test("there is no token if no token file is configured", async () => {
  assert.equal(await load(""), null);
});

test("the token is read from a private file without its line ending", async () => {
  assert.equal(await load(await file("0123456789abcdef\n", 0o600)), "0123456789abcdef");
});

test("a token file that is public, missing, too short or malformed is rejected by name", async () => {
  await assert.rejects(load(await file("0123456789abcdef", 0o644)), /pg_replica\.http_token_file.*mode 644/);
  await assert.rejects(load(await file("short", 0o600)), /pg_replica\.http_token_file\) is shorter than 16 bytes/);
  await assert.rejects(load(await file("two words, long enough", 0o600)), /contains spaces/);
  await assert.rejects(load("missing"), /could not read file .*missing \(pg_replica\.http_token_file\)/);
});

test("a token file that another user owns is refused", () => {
  const self = process.getuid?.() ?? 0;
  assert.throws(() => requirePrivate({ mode: 0o100600, uid: self + 1 }, "token", "x"), /another operating system user/);
  requirePrivate({ mode: 0o100600, uid: self }, "token", "x");
  requirePrivate({ mode: 0o100640, uid: 0 }, "token", "x");
});
