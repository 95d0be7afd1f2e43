import assert from "node:assert/strict";
import * as fs from "node:fs";
import { dirname, join } from "node:path";
import { test } from "node:test";
import { installNodeConfig, nodeRepository } from "../../../src/features/backups/adapters/config-file.js";
import { StartFallback } from "../../../src/postgres/cluster-config/fallback.js";
import { isReadByBaseBackup } from "../../../src/postgres/prepare/clone-obstacles.js";
import { migrateNode } from "../../../src/storage/index.js";
import { temporaryDir } from "./helpers.js";

const secret = "correct-horse";

function holders(root: string): { all: number; backedUp: string[] } {
  const paths = fs
    .readdirSync(root, { recursive: true, encoding: "utf8" })
    .filter((path) => fs.lstatSync(join(root, path)).isFile() && fs.readFileSync(join(root, path)).includes(secret));
  return { all: paths.length, backedUp: paths.filter((path) => path.split("/").every(isReadByBaseBackup)) };
}

function write(path: string, text = secret): void {
  fs.mkdirSync(dirname(path), { recursive: true });
  fs.writeFileSync(path, text);
}

test("the state of release 0.4.0 leaves base backups, including what force-quorum has kept", async (t) => {
  const dir = await temporaryDir(t);
  const kept = ["raft-log", "pgbackrest.conf", "before-force-quorum/snapshot"];
  const paths = ["raft-log", "upstream.json", "restored.json", ...kept.map((name) => `before-force-quorum/${name}`)];
  for (const path of paths) write(join(dir, path));
  await migrateNode({ stateDir: dir });
  assert.deepEqual(holders(dir), { all: paths.length, backedUp: [] });
});

test("a log that a power failure has left with both names keeps only the new one", async (t) => {
  const dir = await temporaryDir(t);
  write(join(dir, "pgsql_tmp.keep/raft-log"));
  fs.linkSync(join(dir, "pgsql_tmp.keep/raft-log"), join(dir, "raft-log"));
  await migrateNode({ stateDir: dir });
  assert.deepEqual(holders(dir), { all: 1, backedUp: [] });
});

test("pgbackrest.conf keeps its path, and its secrets are in no base backup and are deleted when unused", async (t) => {
  const pgdata = await temporaryDir(t);
  const path = join(pgdata, "pg_replica/pgbackrest.conf");
  for (const next of [{ stanza: "main", location: "", options: {} }, null]) {
    write(path);
    await installNodeConfig({ stanza: "main", location: "", options: { "repo1-cipher-pass": secret } }, { pgdata });
    assert.match(fs.readFileSync(path, "utf8"), /^repo1-cipher-pass=correct-horse$/m);
    assert.deepEqual(holders(pgdata), { all: 1, backedUp: [] });
    await installNodeConfig(next, { pgdata });
    assert.equal(holders(pgdata).all, 0);
    assert.deepEqual(nodeRepository(pgdata), next && { configFile: path });
  }
});

test("the last working parameters of release 0.4.0 are still used, and leave base backups", async (t) => {
  const pgdata = await temporaryDir(t);
  const record = { wanted: {}, others: {}, working: { ssl_passphrase_command: secret }, runId: "", failed: null };
  write(join(pgdata, "pg_replica.cluster.state"), JSON.stringify({ ...record, starts: 3 }));
  await migrateNode({ stateDir: pgdata, configFile: join(pgdata, "postgresql.conf") });
  assert.equal(await new StartFallback(join(pgdata, "postgresql.conf")).hasFallenBack(), true);
  assert.deepEqual(holders(pgdata), { all: 1, backedUp: [] });
});
