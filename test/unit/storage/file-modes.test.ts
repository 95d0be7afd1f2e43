import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { chmodSync, chownSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { installBeforeFirstStart } from "../../../src/postgres/cluster-config/server-configuration.js";
import { leaveArchive } from "../../../src/postgres/config/restore-command.js";
import { copyFileDurably, replaceFileDurably } from "../../../src/storage/durable-file.js";

const directory = mkdtempSync(join(tmpdir(), "pg_replica-modes-"));
chmodSync(directory, 0o755);
after(() => rmSync(directory, { recursive: true }));

const at = (name: string) => join(directory, name);
const modeOf = (name: string) => statSync(at(name)).mode & 0o777;

function create(name: string, mode: number, text = "# text\n"): string {
  writeFileSync(at(name), text);
  chmodSync(at(name), mode);
  return at(name);
}

test("a rewrite and a copy have the mode of the original", () => {
  for (const mode of [0o400, 0o600, 0o640, 0o664]) {
    replaceFileDurably(create(`${mode}`, mode), "new", 0o644);
    copyFileDurably(at(`${mode}`), at(`${mode}.bak`));
    assert.deepEqual([modeOf(`${mode}`), modeOf(`${mode}.bak`)], [mode, mode]);
  }
});

test("a rewrite keeps the group, or takes its rights away", { skip: process.getuid?.() !== 0 }, () => {
  const [user, member, foreign] = [65534, 65533, 65532];
  chownSync(directory, user, user);
  chownSync(create("member", 0o640), user, member);
  chownSync(create("foreign", 0o640), user, foreign);
  const script = `const { replaceFileDurably } = await import("${import.meta.resolve("../../../src/storage/durable-file.js")}");
    process.setgroups([${member}]); process.setgid(${user}); process.setuid(${user});
    for (const name of ["member", "foreign"]) replaceFileDurably(name, "new");`;
  execFileSync(process.execPath, ["--input-type=module", "-e", script], { cwd: directory });
  assert.deepEqual([modeOf("member"), statSync(at("member")).gid, modeOf("foreign")], [0o640, member, 0o600]);
});

test("a restore_command from postgresql.auto.conf does not become more readable", () => {
  const file = create("postgresql.auto.conf", 0o600);
  create("pg_replica.conf", 0o644);
  const setting = { name: "restore_command", value: "get hunter2", file, line: 1, error: "" };
  leaveArchive([setting], create("postgresql.conf", 0o644), assert.fail);
  assert.match(readFileSync(at("pg_replica.conf"), "utf8"), /# text\n.*hunter2/s);
  assert.equal(modeOf("pg_replica.conf"), 0o600);
});

test("the secrets of the cluster configuration are written to no world-readable file", async () => {
  const installation = { pgdata: directory, bindir: "", configFile: create("postgresql.conf", 0o644) };
  create("pg_hba.conf", 0o644);
  await installBeforeFirstStart(installation, { parameters: {}, pg_hba: ["local all all peer"], pg_ident: [] });
  assert.equal(modeOf("pg_hba.conf"), 0o644);
  const pg_hba = ["host all all all ldap ldapbindpasswd=hunter2"];
  await installBeforeFirstStart(installation, { parameters: { archive_command: "put hunter2" }, pg_hba, pg_ident: [] });
  const files = ["pg_hba.conf", "pg_replica.cluster.conf", "pgsql_tmp.pg_replica.state", "postgresql.conf"];
  assert.deepEqual(files.map(modeOf), [0o640, 0o600, 0o600, 0o644]);
});
