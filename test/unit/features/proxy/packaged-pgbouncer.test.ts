// The PgBouncer of our packages replaces an older one of the system.
import assert from "node:assert/strict";
import { mkdirSync, mkdtempDisposableSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { migrateUnits } from "../../../../src/features/proxy/cli/migration/migrate.js";
import { findProgram } from "../../../../src/features/proxy/cli/processes/programs.js";
import { awaitsPackagedProgram } from "../../../../src/features/proxy/cli/processes/replaced.js";

test("a unit changes to the packages' PgBouncer only if that is newer, and back if it is removed", () => {
  using root = mkdtempDisposableSync(join(tmpdir(), "pooler-"));
  const install = (name: string, version: string) => {
    mkdirSync(join(root.path, name), { recursive: true });
    writeFileSync(join(root.path, name, "pgbouncer"), `#!/bin/sh\necho PgBouncer ${version}\n`, { mode: 0o755 });
    return join(root.path, name, "pgbouncer");
  };
  const packaged = install("packaged", "1.26.2");
  const unit = join(root.path, "pg_replica-pgbouncer-6432.service");
  const migrated = (program: string, quote = "") => {
    writeFileSync(unit, `[Service]\nExecStart=${quote}${program}${quote} /pool/pgbouncer.ini\n`);
    migrateUnits(root.path, () => true, packaged);
    return /^ExecStart=(.*) \/pool\/pgbouncer.ini$/m.exec(readFileSync(unit, "utf8"))?.[1];
  };
  for (const version of ["1.9.0", "1.18.0", "1.26.1"]) assert.equal(migrated(install("system", version)), packaged);
  assert.equal(migrated(install("system", "1.18.0"), '"'), `"${packaged}"`);
  assert.equal(migrated("/removed/pgbouncer"), packaged);
  for (const version of ["1.26.2", "1.26.10", "1.100.0"]) {
    const system = install("system", version);
    assert.equal(migrated(system), system);
  }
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
