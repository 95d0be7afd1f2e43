import assert from "node:assert/strict";
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { type TestContext, test } from "node:test";
import type { RejoinIntent } from "../../../../src/lifecycle/order.js";
import {
  emptiedReason,
  lostByReclone,
  lostWithState,
  refuseReturnedData,
} from "../../../../src/postgres/prepare/consent.js";
import { isEmptied, requestReclone, requireMounts } from "../../../../src/postgres/prepare/emptied.js";
import { readNodeFiles, restoreNodeFiles } from "../../../../src/postgres/prepare/node-files.js";
import {
  readSavedNode,
  type SavedNode,
  saveNode,
  startConfigFile,
} from "../../../../src/postgres/prepare/saved-node.js";
import { placeSpaces } from "../../../../src/postgres/prepare/spaces.js";
import {
  emptyNodeState,
  formatStateDir,
  readMeta,
  readNodeState,
  writeNodeState,
} from "../../../../src/storage/index.js";
import { formatLifecycle, readLifecycle } from "../../../../src/storage/lifecycle-file.js";
import { addToLifecycle } from "../../../support/lifecycle.js";

const intent: RejoinIntent = {
  format: 1,
  token: "3.9",
  source: { node: "a", dsn: "host=a" },
  method: "rebuild",
  why: "emptied",
  timeline: 2,
  systemIdentifier: "7",
};
const meta = {
  format: 1,
  nodeName: "b",
  incarnation: "old",
  clusterId: "c",
  systemIdentifier: "7",
  raftId: 2,
} as const;

function emptiedNode(context: TestContext, stateDir = "data/pg_replica") {
  const root = fs.mkdtempSync(join(tmpdir(), "emptied-"));
  context.after(() => fs.rmSync(root, { recursive: true }));
  const pgdata = join(root, "data");
  const node: SavedNode = {
    format: 1,
    pgdata,
    name: "b",
    clusterId: "c",
    stateDir: join(root, stateDir),
    configFile: join(pgdata, "postgresql.conf"),
    addresses: [],
    credentials: { secretFile: "", tlsCertFile: "", tlsKeyFile: "", tlsCaFile: "" },
    layout: { format: 1, major: 15, walDirectory: null, tablespaces: {} },
    mounts: {},
    files: [],
  };
  const write = (path: string, text = "", mode = 0o600) => {
    fs.mkdirSync(dirname(join(pgdata, path)), { recursive: true });
    fs.writeFileSync(join(pgdata, path), text, { mode });
  };
  return { root, pgdata, node, write };
}

test("a directory with any part of a database, or with an unfinished clone, has not been emptied", (context) => {
  for (const path of ["PG_VERSION", "base/1/1259", "global/pg_control", "pg_replica/lifecycle"]) {
    const { node, write } = emptiedNode(context);
    write("lost+found/1");
    assert.equal(isEmptied(node), true);
    write(path, formatLifecycle({ journal: { format: 1, kind: "clone", phase: "copy" } }));
    assert.equal(isEmptied(node), false, path);
  }
});

test("an unfinished rejoin continues unless its directory was emptied too", async (context) => {
  const { node, write, pgdata } = emptiedNode(context, "state");
  await formatStateDir(node.stateDir, meta);
  addToLifecycle(node.stateDir, {
    journal: { format: 1, kind: "rejoin", phase: "ready", from: null, recovered: false },
  });
  write("postgresql.auto.conf");
  assert.equal(isEmptied(node), false);
  fs.rmSync(pgdata, { recursive: true });
  assert.equal(isEmptied(node), true);
  await requestReclone(node, intent);
  assert.equal(readLifecycle(node.stateDir).journal, undefined);
});

test("a directory whose volume is no longer mounted is refused", async (context) => {
  const { node, pgdata, root } = emptiedNode(context);
  await requireMounts({ ...node, mounts: { [pgdata]: "/", "/proc/absent": "/proc" } });
  await assert.rejects(requireMounts({ ...node, mounts: { [pgdata]: root } }), { code: "PREPARE_NOT_MOUNTED" });
});

test("a node that has lost its state directory gets a new identity in the same cluster, without a vote", async (context) => {
  const { node } = emptiedNode(context);
  await requestReclone(node, intent);
  const found = await readMeta(node.stateDir);
  assert.deepEqual([found?.clusterId, found?.raftId], ["c", 0]);
  assert.deepEqual(readLifecycle(node.stateDir).order, intent);
});

test("a surviving state directory keeps its identity, gives up its position, and rejects an older primary", async (context) => {
  const { node } = emptiedNode(context, "state");
  await formatStateDir(node.stateDir, meta);
  await writeNodeState(node.stateDir, { ...emptyNodeState, pledge: "3.9" });
  await assert.rejects(requestReclone(node, { ...intent, token: "2.5" }), { code: "PREPARE_SOURCE_NOT_READY" });
  assert.equal(readLifecycle(node.stateDir).order, undefined);
  await requestReclone(node, intent);
  assert.deepEqual(await readMeta(node.stateDir), meta);
  assert.deepEqual(await readNodeState(node.stateDir), { ...emptyNodeState, pledge: "3.9", rejoin: "3.9" });
});

test("the configuration and the files that it names are restored, without the upstream or any data", async (context) => {
  const { root, pgdata, node, write } = emptiedNode(context);
  const settings = ["include_dir 'conf.d'", "include_dir 'none.d'", "archive_command = './archive.sh %p global/x'"];
  write("postgresql.conf", settings.join("\n"));
  write("conf.d/tls.conf", `ssl_key_file = '${pgdata}/my keys/server.key' # dump.sql`);
  write("postgresql.auto.conf", "primary_conninfo = 'host=a'\nwork_mem = '8MB'\n");
  write("pg_hba.conf", "host all @admins samenet trust");
  write("archive.sh", "exit 0", 0o700);
  for (const path of ["my keys/server.key", "admins", "dump.sql", "global/x"]) write(path);
  fs.mkdirSync(join(pgdata, "none.d"));
  fs.symlinkSync(join(root, "ident"), join(pgdata, "pg_ident.conf"));
  const files = await readNodeFiles(pgdata, node.configFile);

  fs.rmSync(pgdata, { recursive: true });
  write("pg_hba.conf", "the operator's");
  restoreNodeFiles(pgdata, files);
  assert.deepEqual(fs.readdirSync(pgdata, { recursive: true }).sort(), [
    "admins",
    "archive.sh",
    "conf.d",
    "conf.d/tls.conf",
    "my keys",
    "my keys/server.key",
    "none.d",
    "pg_hba.conf",
    "pg_ident.conf",
    "postgresql.auto.conf",
    "postgresql.conf",
  ]);
  assert.equal(fs.readFileSync(join(pgdata, "postgresql.auto.conf"), "utf8"), "work_mem = '8MB'\n");
  assert.equal(fs.readFileSync(join(pgdata, "pg_hba.conf"), "utf8"), "the operator's");
  assert.equal(fs.statSync(join(pgdata, "archive.sh")).mode & 0o777, 0o700);
  assert.equal(fs.readlinkSync(join(pgdata, "pg_ident.conf")), join(root, "ident"));
});

test("the saved node is private, and is ignored if it is damaged, writable by others or another directory's", async (context) => {
  const { node, pgdata } = emptiedNode(context);
  const file = `${pgdata}.node`;
  await saveNode({ ...node, configFile: "/etc/postgresql.conf" });
  assert.equal(fs.statSync(file).mode & 0o777, 0o600);
  assert.equal(startConfigFile(pgdata), "/etc/postgresql.conf");
  fs.copyFileSync(file, `${pgdata}2.node`);
  assert.equal(readSavedNode(`${pgdata}2`), null);
  fs.chmodSync(file, 0o666);
  assert.equal(readSavedNode(pgdata), null);
  fs.chmodSync(file, 0o600);
  fs.writeFileSync(file, "{");
  assert.equal(readSavedNode(pgdata), null);
});

test("WAL and tables that outlast the data directory are named, but stray files and other versions are not", (context) => {
  const { root, pgdata, node, write } = emptiedNode(context);
  const layout = { ...node.layout, walDirectory: join(root, "wal"), tablespaces: { 7: join(root, "cold") } };
  for (const path of ["../wal/lost+found/1", "../cold/PG_14_1/5/6"]) write(path);
  assert.deepEqual(lostByReclone(pgdata, layout), []);
  for (const path of ["../wal/000000010000000000000003", "../cold/PG_15_1/5/6"]) write(path);
  assert.deepEqual(lostByReclone(pgdata, layout), [`the WAL in "${root}/wal"`, `the tables in "${root}/cold/PG_15_1"`]);
});

test("a request to refill an emptied directory is refused once the database is back", (context) => {
  const { pgdata, write } = emptiedNode(context);
  const refill = { ...intent, why: emptiedReason };
  refuseReturnedData(pgdata, refill);
  write("PG_VERSION");
  assert.throws(() => refuseReturnedData(pgdata, refill), { code: "PREPARE_WOULD_DELETE" });
  refuseReturnedData(pgdata, { ...intent, why: "reinit" });
});

test("diverged WAL counts as lost with a state directory, and a lock file does not", (context) => {
  const { node, write } = emptiedNode(context);
  write("pg_replica/prepare.lock");
  assert.deepEqual(lostWithState(node.stateDir), []);
  write("pg_replica/pgsql_tmp.diverged/copy/000000010000000000000003");
  assert.match(lostWithState(node.stateDir).join(), /^the WAL of commits .*diverged"$/);
});

test("a copy after a missed upgrade avoids another server's tablespace of the new version", async (context) => {
  const { root, pgdata, node, write } = emptiedNode(context);
  write("../cold/PG_17_1/5/6");
  const source = { tablespaces: new Map([["7", join(root, "cold")]]), sees: async () => false };
  assert.deepEqual(await placeSpaces(pgdata, node.layout, source, 17), { 7: join(pgdata, "pg_replica.spaces/7") });
});
