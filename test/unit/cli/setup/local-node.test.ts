// What a node's files say about it, and how setup changes them.
import assert from "node:assert/strict";
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { checkRecordedAddress, findMove } from "../../../../src/agent/adapters/provisioning/place.js";
import { CliError } from "../../../../src/cli/errors.js";
import { movedPeers } from "../../../../src/cli/node/peers.js";
import type { Plan } from "../../../../src/cli/setup/layout.js";
import {
  conditionOf,
  describeCondition,
  type LocalNode,
  readLocalNode,
  withLocalAdvice,
} from "../../../../src/cli/setup/local-node.js";
import { requireKnownPeers, withOwnEntry } from "../../../../src/cli/setup/moved-peers.js";
import { moveEdits } from "../../../../src/cli/setup/node-edits.js";
import type { Service } from "../../../../src/cli/setup/service.js";
import type { NodeView } from "../../../../src/control/view/node-view.js";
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

test("--peers moves every node that it names, and keeps the ports that it does not give", async (t) => {
  const node = await createNode(t, { "pg_replica.peers": "a=10.0.0.1:7401,b=10.0.0.2:7400,c=10.0.0.3:7400" });
  const saved = { nodeId: "b", isCreated: true } as Plan;
  const flags = withOwnEntry({ timeout: 1, peers: movedPeers("a=10.1.0.1,b=10.1.0.2,d=10.1.0.4:7404") }, saved);
  const edits = moveEdits(node, flags);
  assert.equal(edits["pg_replica.peers"], "a=10.1.0.1:7401,b=10.1.0.2:7400,c=10.0.0.3:7400,d=10.1.0.4:7404");
  assert.match(edits["pg_replica.advertise_dsn"] ?? "", /host='?10.1.0.2/);
  writeNodeConfiguration(node.pgdata, edits);
  assert.deepEqual(moveEdits(await readLocalNode(node.pgdata), flags), {});

  await assert.rejects(requireKnownPeers(flags.peers ?? [], node.peers), /there is no node "d"/);
  assert.throws(() => withOwnEntry(flags, null), /only to a node that setup has created/);
  assert.throws(() => movedPeers("10.1.0.1"), /Expected a list such as/);
});

test("a node that has moved and reaches no majority asks for the other nodes' addresses", () => {
  const members = [
    { id: 1, name: "a", host: "10.0.0.1" },
    { id: 2, name: "b", host: "10.0.0.2" },
    { id: 3, name: "c", host: "c.example" },
  ];
  const fixes = (host: string, quorum: boolean) => {
    const view = { members, self: { id: 2, name: "b" }, quorum } as unknown as NodeView;
    return checkRecordedAddress({ nodeId: "b", peers: [{ name: "b", host, port: 7400 }] }, view).map(({ fix }) => fix);
  };
  assert.match(fixes("fd00::2", false).join(), /^Run "pg_replica setup --peers b=\[fd00::2\],a=ADDRESS" on each node/);
  assert.deepEqual([...fixes("fd00::2", true), ...fixes("10.0.0.2", false)], []);
});

test("an invalid peer list is reported with the setting's name", async (t) => {
  await assert.rejects(createNode(t, { "pg_replica.peers": "b" }), /pg_replica.peers: invalid entry "b"/);
});

test("a removal explains a missing agent until the old member is set aside", async (t) => {
  const node = await createNode(t, { "pg_replica.state_dir": "state" });
  const { pgdata, stateDir } = node;
  const hintFor = async (code: string) => (await withLocalAdvice(new CliError(code, "", "general"), { pgdata })).hint;
  await formatStateDir(stateDir, meta);
  for (const name of ["bindir", "notes.txt"]) writeFileSync(join(stateDir, name), "");
  assert.equal(await hintFor("not-running"), "general");
  await noteRemoval(stateDir, true);
  assert.match(await hintFor("not-running"), /^Node "b" was removed/);
  assert.equal(await hintFor("bad-usage"), "general");

  assert.equal((await readMeta(setMemberAside(stateDir, meta.incarnation)))?.raftId, 2);
  assert.deepEqual(readdirSync(stateDir), ["bindir", "notes.txt", "pgsql_tmp.former"]);
  assert.equal(await conditionOf(node), null);
  await formatStateDir(stateDir, { ...meta, incarnation: "2b", raftId: 0 });
});

test("the advice for a missing data directory never starts the service, and ends one that keeps failing", async (t) => {
  const node = await createNode(t, {});

  const adviceIf = async (isActive: boolean) => {
    const service = { isActive: () => isActive, logCommand: "LOG", stopCommand: "STOP" } as unknown as Service;
    return describeCondition(
      (await conditionOf({ ...node, pgdata: join(node.pgdata, "missing"), service })) ?? assert.fail("no condition"),
    );
  };
  assert.match(
    await adviceIf(false),
    /is empty or missing\. Mount its volume\. If the data is lost, run "[^"]*--join"/,
  );
  assert.match(await adviceIf(true), /is empty or missing\..*"LOG".*run "STOP"\..*--join/);
});
