import assert from "node:assert/strict";
import { test } from "node:test";
import { describeLosses, findSurvivors, refuseOthers, type Survivor } from "../../../../src/cli/manage/survivors.js";
import { emptyNodeListener } from "../../../../src/cli/node/discover.js";
import { disabledSubscriptionsText } from "../../../../src/control/failover/lineage/subscriptions.js";
import { describePoolerKeys } from "../../../../src/features/proxy/cli/program.js";
import { quorumCluster } from "../../control/fixtures.js";
import { primaryView } from "../../http/fake-view.js";
import { freePort } from "../../transport/helpers.js";

const { state } = quorumCluster();
const [, own, other] = state.members;
assert(own !== undefined && other !== undefined);

function survivor(clusterId: string | null, receiveLsn = "0/9000"): Survivor {
  const view = primaryView();
  const { systemIdentifier } = state;
  return {
    member: other as Survivor["member"],
    view: { ...view, clusterId, systemIdentifier, self: { ...view.self, receiveLsn } },
  };
}

test("a node that responds is a survivor unless it proves to be empty", async (t) => {
  const host = "127.0.0.1";
  const credentials = (kind: string) => ({ secret: Buffer.from(`the ${kind} secret of this test`), tls: null });
  process.env.PG_REPLICA_JOIN_SECRET = `${credentials("join").secret}\n`;
  t.after(() => delete process.env.PG_REPLICA_JOIN_SECRET);
  const members = [];
  for (const name of ["cluster", "join", "unknown"]) {
    const raftPort = await freePort();
    const listener = emptyNodeListener({ nodeId: name, listenAddresses: host, raftPort }, credentials(name));
    await listener.start();
    t.after(() => listener.stop());
    members.push({ ...other, name, address: `${host}:${raftPort}` });
  }
  const survivors = await findSurvivors(members, own.name, credentials("cluster"));
  assert.deepEqual(
    survivors.map(({ member }) => member.name),
    ["unknown"],
  );
});

test("force-quorum is refused if another survivor has already formed a cluster", () => {
  const voters = [1, 2, 3, 4, 5];
  assert.throws(
    () => refuseOthers(state, voters, [survivor("next")]),
    /c is alive in cluster next, which was created from this cluster's data: forcing a quorum here would create a second primary/,
  );
  refuseOthers(state, voters, [survivor(state.clusterId)]);
  refuseOthers(state, voters, [survivor(null)]);
});

test("an operator is told what may be lost, and which nodes may have more WAL", () => {
  const control = { minRecoveryPoint: "0/8000", checkpointLsn: "0/7000" };
  assert.deepEqual(describeLosses(state, own, control, [survivor(state.clusterId), { member: other, view: null }]), [
    "Quorum mode was on: commits were acknowledged once 2 of 3 nodes had them. Some may be on a, c only.",
    disabledSubscriptionsText,
    "c is alive and has WAL up to 0/9000, while b has at least 0/8000: if it has more WAL, run force-quorum on that node instead.",
    "c is alive: if it has more WAL, run force-quorum on that node instead.",
  ]);
});

test("an operator is told what happens to the pooler keys", () => {
  const withKey = { ...state, poolerKeys: ["0123456789abcdef"] };
  assert.deepEqual(describePoolerKeys(state, false), []);
  assert.match(describePoolerKeys(withKey, false).join(" "), /stay valid.*: 0123456789ab\..*--revoke-pooler-keys/);
  assert.match(describePoolerKeys(withKey, true).join(" "), /will be revoked.*: 0123456789ab\./);
});
