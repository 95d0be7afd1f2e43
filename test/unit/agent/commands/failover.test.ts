// The `failover` command gets its candidate promoted, whatever is in progress.
import assert from "node:assert/strict";
import { test } from "node:test";
import { unloggedLoss } from "../../../../src/agent/server/unlogged.js";
import { hear } from "../../../../src/control/peers/heard.js";
import type { CommandBody } from "../../../../src/control/state/entries.js";
import { canceledByOperator } from "../../../../src/control/state/history-texts.js";
import { gossip, quorumCluster, steadyCluster } from "../../control/fixtures.js";
import { grantTo, release } from "../../control/leader-fixtures.js";
import { LogLines } from "../fakes.js";
import { type ContextFacts, fakeContext, runCommand, switchingOver } from "./fake-context.js";

function agent(cluster = steadyCluster(), facts: ContextFacts = {}, standbys = [2, 3]) {
  const { context, clock, submitted } = fakeContext(cluster, facts);
  const alwaysNow = Number.MAX_SAFE_INTEGER;
  const heard = [1, ...standbys].map(
    (id) => [id, hear(gossip(id, { token: cluster.first }), id, new Map(), alwaysNow)] as const,
  );
  const node = { gossip: new Map(heard), log: new LogLines().logger };
  const failover = (args = {}) => runCommand(context, "failover", { target: "c", planned: false, ...args }, node);
  const cancel = (text: string) => cluster.apply({ type: "cancelHandover", from: cluster.first, text });
  return { cluster, clock, heard: node.gossip, failover, cancel, types: () => submitted.map(({ type }) => type) };
}

test("a switchover that has not finished after 6 s becomes a failover to the same node, without loss", async () => {
  const { cluster, clock, failover, types } = agent();
  await failover();
  await clock.advance(5900);
  assert.deepEqual(types(), ["handover"]);
  await clock.advance(200);
  const recruit = { kind: "recruit", from: cluster.first, reason: "operator", target: 3, waitLsn: null };
  assert.deepEqual(cluster.state.phase, { ...recruit, allowDataLoss: false });
});

test("a switchover is refused for unlogged rows, or leaves the search to the primary if they were not measured", async () => {
  const request = async (warning: string | null, protocol: number, args = {}) => {
    const cluster = steadyCluster();
    cluster.apply({ type: "raiseProtocol", protocol, members: [1, 2, 3] });
    const askMember = async (_: unknown, command: string) => (command === "unloggedWarning" ? warning : []);
    await agent(cluster, { selfId: 2, askMember }).failover({ planned: true, ...args });
    return cluster.state.handover?.keepsUnloggedRows;
  };
  const unknown = unloggedLoss("a", null);
  await assert.rejects(request("warning: rows", 7), { code: "not-ready", message: "rows", hint: /discard_unlogged/ });
  assert.equal(await request("warning: rows", 7, { warned: true }), undefined);
  assert.deepEqual([await request(null, 7), await request(unknown, 7)], [true, true]);
  assert.equal(await request(null, 6), undefined);
  await assert.rejects(request(unknown, 6), { code: "not-ready", message: /could not measure/ });
});

test("a switchover that the primary cancels becomes a failover at once", async () => {
  const { clock, failover, cancel, types } = agent();
  await failover();
  cancel("The switchover was canceled: the checkpoint failed.");
  await clock.advance(200);
  assert.deepEqual(types(), ["handover", "begin"]);
});

test("a switchover becomes a failover as soon as the primary has been silent for a lease", async () => {
  const { cluster, clock, heard, failover, types } = agent();
  heard.set(1, hear(gossip(1), 1, new Map(), clock.now()));
  await failover();
  await clock.advance(cluster.state.leaseMs + 200);
  assert.deepEqual(types(), ["handover", "begin"]);
});

test("no failover follows if the primary has shut down, an operator has canceled, or the candidate is gone", async () => {
  const [finished, canceled, deserted] = [agent(), agent(), agent(steadyCluster(), {}, [2])];
  for (const { failover } of [finished, canceled, deserted]) await failover();
  release(finished.cluster, "0/300");
  canceled.cancel(canceledByOperator);
  for (const { clock, types } of [finished, canceled, deserted]) {
    await clock.advance(20_000);
    assert.deepEqual(types(), ["handover"]);
  }
});

test("a switchover in progress is overridden, but not for a candidate that is gone", async () => {
  const switching = () => {
    const cluster = steadyCluster();
    switchingOver(cluster);
    return cluster;
  };
  assert.equal(await agent(switching()).failover(), "failover from a to c started");
  await assert.rejects(agent(switching(), {}, [2]).failover(), /c is unreachable/);
});

test("a chosen node is replaced by another candidate, and left alone if it is the candidate", async () => {
  const cluster = steadyCluster();
  grantTo(cluster, 2, cluster.first);
  const { failover, types } = agent(cluster);
  assert.equal(await failover({ target: "b" }), "b has already been chosen");
  assert.deepEqual(types(), []);
  assert.equal(await failover(), "failover from b to c started");
});

test("a chosen node that waits for its standbys commits alone only if the loss is accepted", async () => {
  const cluster = quorumCluster();
  const token = grantTo(cluster, 3, cluster.first);
  cluster.apply({ type: "marked", token, timeline: 3, forkLsn: "0/200" });
  const { failover } = agent(cluster);
  await failover();
  assert.equal(cluster.state.durability.target, null);
  await failover({ allow_data_loss: true });
  assert.deepEqual(cluster.state.durability.target, { members: [3], acks: 0 });
});

test("a request that an automatic failover overtakes redirects that failover", async () => {
  const cluster = steadyCluster();
  const submit = async (command: CommandBody) => {
    if (cluster.state.phase.kind === "steady") cluster.begin();
    return cluster.try(command);
  };
  const { clock, failover, types } = agent(cluster, { submit, primaryHealthy: async () => false });
  assert.equal(await clock.finish(failover({ from: "a" })), "the failover in progress was redirected to c");
  assert.deepEqual(types(), ["begin", "amendRecruit"]);
});

test("a primary that is known to be slow gets no checkpoint to write", async () => {
  const { heard, failover, types } = agent();
  heard.set(1, hear(gossip(1, { facts: { isSlow: true } }), 1, new Map(), 0));
  await failover();
  assert.deepEqual(types(), ["begin"]);
});

test("a working primary is not stopped if its successor would have to wait for its return", async () => {
  const { failover, types } = agent(quorumCluster(), { isAlive: (id) => id !== 2 }, [3]);
  const hint = /"pg_replica switchover --candidate c".*"pg_replica failover --candidate c --allow-data-loss"/;
  await assert.rejects(failover(), {
    message: /^the primary was not stopped, because c could not .* b cannot take part$/,
    hint,
  });
  assert.deepEqual(types(), []);
  await failover({ allow_data_loss: true });
  assert.deepEqual(types(), ["begin"]);
});

test("a switchover does not become a failover if the other standby has failed meanwhile", async () => {
  const { clock, heard, failover, types } = agent(quorumCluster());
  await failover();
  heard.delete(2);
  await clock.advance(20_000);
  assert.deepEqual(types(), ["handover"]);
});

test("if a successor always needs the primary, as in a cluster of two, the command only switches over", async () => {
  const { clock, failover, types } = agent(quorumCluster(["a", "b"]), {}, [2]);
  assert.equal(await failover({ target: "b" }), "switchover from a to b started");
  await clock.advance(20_000);
  assert.deepEqual(types(), ["handover"]);
});
