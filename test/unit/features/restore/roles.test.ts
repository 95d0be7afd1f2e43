import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { restoreRoles } from "../../../../src/features/restore/tasks/roles.js";
import { verifiesPassword } from "../../../../src/postgres/client/scram.js";

test("without a server to ask, the nodes' role and the rotated roles get the passwords in the file", async (t) => {
  const directory = mkdtempSync(join(tmpdir(), "pgr-"));
  t.after(() => rmSync(directory, { recursive: true }));
  const passfile = join(directory, "pgpass");
  writeFileSync(passfile, "*:*:*:replicator:new-replicator\n*:*:*:postgres:new-postgres\n", { mode: 0o600 });
  const dsn = `host=a user=replicator dbname=postgres passfile=${passfile}`;
  const changedRoles = async (rotatedRoles: readonly string[]) => {
    const changed: string[] = [];
    const query = async (sql: string) => {
      const [, role, verifier = ""] = /^ALTER ROLE "(\w+)" PASSWORD '(.+)' VALID UNTIL 'infinity'$/.exec(sql) ?? [];
      if (role !== undefined) changed.push(verifiesPassword(verifier, `new-${role}`) ? role : `${role} (wrong)`);
      return [];
    };
    await restoreRoles({ query }, { dsn, major: 15, roles: null, rotatedRoles });
    return changed;
  };
  assert.deepEqual(await changedRoles(["replicator", "postgres"]), ["replicator", "postgres"]);
  assert.deepEqual(
    await changedRoles([]),
    ["replicator"],
    "the operator may have given the superuser another password",
  );
});
