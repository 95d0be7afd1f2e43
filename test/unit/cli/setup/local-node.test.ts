// What a node's files say about it, and how setup changes them.
import assert from "node:assert/strict";
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { findMove } from "../../../../src/agent/process/provisioning/place.js";
import { CliError } from "../../../../src/cli/errors.js";
import { conditionOf, type LocalNode, readLocalNode, withLocalAdvice } from "../../../../src/cli/setup/local-node.js";
import { moveEdits } from "../../../../src/cli/setup/node-edits.js";
import { writeNodeConfiguration } from "../../../../src/postgres/config/settings.js";
import { formatStateDir, readMeta } from "../../../../src/storage/index.js";
import { noteRemoval, setMemberAside } from "../../../../src/storage/removal.js";

const meta = { format: 1, nodeName: "b", incarnation: "1a", clusterId: "c", systemIdentifier: "1", raftId: 2 } as const;

function createNode(t: TestContext, settings: Readonly<Record<string, string>> = {}): Promise<LocalNode> {
  const pgdata = mkdtempSync(join(tmpdir(), "pgr-"));
  t.after(() => rmSync(pgdata, { recursive: true }));
  writeNodeConfiguration(pgdata, {
    "pg_replica.node_id": "b",
    "pg_replica.peers": "a=[fd00::1]:7400,b=db2:7400",
    "pg_replica.advertise_dsn": "host=db2 port=5432 user=postgres",
    ...settings,
  });
  return readLocalNode(pgdata);
}

test("the options that a changed port's finding names end that finding, and repeating them changes nothing", async (t) => {
  const node = await createNode(t, { port: "6000", "pg_replica.raft_port": "7401" });
  assert.equal((await findMove(node))?.fix, 'Run "pg_replica setup --port 6000 --raft-port 7401" on b.');
  assert.deepEqual(moveEdits(node, {}), {});
  const options = { port: 6000, raftPort: 7401 };
  writeNodeConfiguration(node.pgdata, moveEdits(node, options));
  const moved = await readLocalNode(node.pgdata);
  assert.equal(await findMove(moved), null);
  assert.deepEqual(moveEdits(moved, options), {});
});

test("a new address replaces the old one wherever the node names itself", async (t) => {
  const edits = moveEdits(await createNode(t, { listen_addresses: "localhost, db2" }), { address: "fd00::2" });
  assert.equal(edits["pg_replica.peers"], "a=[fd00::1]:7400,b=[fd00::2]:7400");
  assert.equal(edits.listen_addresses, "localhost,fd00::2");
  assert.match(edits["pg_replica.advertise_dsn"] ?? "", /host='?fd00::2/);
});

test("an invalid peer list is reported with the setting's name", async (t) => {
  await assert.rejects(createNode(t, { "pg_replica.peers": "b" }), /pg_replica.peers: invalid entry "b"/);
});

test("a removal explains a missing agent until the old member is set aside", async (t) => {
  const node = await createNode(t, { "pg_replica.state_dir": "state" });
  const { pgdata, stateDir } = node;
  const hintFor = async (code: string) => (await withLocalAdvice(new CliError(code, "", "general"), { pgdata })).hint;
  await formatStateDir(stateDir, meta);
  writeFileSync(join(stateDir, "bindir"), "");
  assert.equal(await hintFor("not-running"), "general");
  await noteRemoval(stateDir, true);
  assert.match(await hintFor("not-running"), /^Node "b" was removed/);
  assert.equal(await hintFor("bad-usage"), "general");

  assert.equal((await readMeta(setMemberAside(stateDir, meta.incarnation)))?.raftId, 2);
  assert.deepEqual(readdirSync(stateDir), ["bindir", "pgsql_tmp.former"]);
  assert.equal(await conditionOf(node), null);
  await formatStateDir(stateDir, { ...meta, incarnation: "2b", raftId: 0 });
});
