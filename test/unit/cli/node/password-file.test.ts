import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { checkPasswordFile } from "../../../../src/cli/client/credentials.js";
import { secretsNamedIn } from "../../../../src/cli/inspect/redact.js";

test("--pwfile is rejected if initdb would take something other than the password from it", async (t) => {
  const directory = mkdtempSync(join(tmpdir(), "pgr-"));
  t.after(() => rmSync(directory, { recursive: true }));
  const check = (content: string | Buffer) => {
    writeFileSync(join(directory, "password"), content);
    return checkPasswordFile(join(directory, "password"));
  };
  for (const content of ["pw", "two words\r\n\r\n", "#pw\n", "pw\n# note\n"]) await check(content);
  for (const content of ["", "\npw\n", "# Ansible managed\n", "#managed\npw\n"]) {
    await assert.rejects(check(content), /first line is blank or a comment/);
  }
  await assert.rejects(check("\uFEFFpw\n"), /byte order mark/);
  await assert.rejects(check(Buffer.from("pw\n", "utf16le")), /UTF-16/);
});

test("report finds the secrets to redact in files written on Windows", () => {
  const found = (setting: string, content: string) => secretsNamedIn([setting], () => content);
  assert(found("passfile=/f", "*:*:*:postgres:hunter2\r\n").includes("hunter2"));
  const utf16 = Buffer.from("\uFEFF# note\r\n  literal:#hunter2\r\n", "utf16le").toString();
  assert(found("pg_replica.secret_file = '/f'", utf16).includes("#hunter2"));
});
