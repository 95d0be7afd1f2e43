// The PgBouncer of our packages replaces the system's.
import assert from "node:assert/strict";
import { mkdtempDisposableSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { migrateUnits } from "../../../../src/features/proxy/cli/migration/migrate.js";
import { findProgram } from "../../../../src/features/proxy/cli/processes/programs.js";
import { awaitsPackagedProgram } from "../../../../src/features/proxy/cli/processes/replaced.js";

test("a unit changes to the packages' PgBouncer, and back if it is removed", () => {
  using root = mkdtempDisposableSync(join(tmpdir(), "pooler-"));
  const packaged = join(root.path, "pgbouncer");
  const unit = join(root.path, "pg_replica-pgbouncer-6432.service");
  const migrated = (program: string, quote = "") => {
    writeFileSync(unit, `[Service]\nExecStart=${quote}${program}${quote} /pool/pgbouncer.ini\n`);
    migrateUnits(root.path, () => true, packaged);
    return /^ExecStart=(.*) \/pool\/pgbouncer.ini$/m.exec(readFileSync(unit, "utf8"))?.[1];
  };
  assert.equal(migrated("/opt/own/pgbouncer"), "/opt/own/pgbouncer");
  writeFileSync(packaged, "");
  assert.equal(migrated("/usr/sbin/pgbouncer"), packaged);
  assert.equal(migrated("/usr/sbin/pgbouncer", '"'), `"${packaged}"`);
  assert.equal(migrated(packaged), packaged);
  rmSync(packaged);
  assert.equal(migrated(packaged), findProgram("pgbouncer"));
});

test("a restart is pending while the unit names the packages' PgBouncer and another program runs", () => {
  using root = mkdtempDisposableSync(join(tmpdir(), "pooler-"));
  const [running, other] = [join(root.path, "running"), join(root.path, "other")];
  symlinkSync(process.execPath, running);
  symlinkSync("/bin/sh", other);
  assert.equal(awaitsPackagedProgram(process.pid, `ExecStart=${other}`, other), true);
  assert.equal(awaitsPackagedProgram(process.pid, `ExecStart=${running}`, running), false);
  assert.equal(awaitsPackagedProgram(process.pid, "ExecStart=/usr/sbin/pgbouncer", other), false);
});
