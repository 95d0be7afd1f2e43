import assert from "node:assert/strict";
import { test } from "node:test";
import { ChangedSettings } from "../../../../src/agent/config/changed-settings.js";
import { MemberKeeper } from "../../../../src/agent/membership/member-record.js";
import type { AgentConfig } from "../../../../src/control/config/agent-config.js";
import type { ControlState } from "../../../../src/control/state/control-state.js";
import type { CommandBody, Outcome } from "../../../../src/control/state/entries.js";
import { gossip, quorumCluster, steadyCluster, tags } from "../../control/fixtures.js";
import { LogLines, live, nodeContext, settle } from "../fakes.js";

function keeper(
  { state }: { readonly state: ControlState } = steadyCluster(),
  settings: object = {},
  more: object = {},
) {
  const log = new LogLines();
  const submitted: CommandBody[] = [];
  let failoverTimeoutMs = 1000;
  let synchronous: AgentConfig["synchronous"] = "async";
  let outcome: Outcome = { ok: true };
  let settlement: CommandBody | null = null;
  let caughtUp = true;
  const changed = new ChangedSettings({ failoverTimeoutMs, synchronous }, log.logger);
  const members = new MemberKeeper({
    ...nodeContext,
    changed,
    transport: { connected: () => [], spoken: () => new Map() },
    readBarrier: live(() => ({ caughtUp })),
    network: { hostname: () => "a" },
    identity: { meta: { raftId: 1, incarnation: "disk-a" }, knownPeers: [] } as never,
    config: () => ({ failoverTimeoutMs, synchronous, ...settings }) as AgentConfig,
    driver: { state, status: () => ({ role: "leader" }) as never } as { state: ControlState } as never,
    gossip: new Map(),
    lease: { settlement: () => settlement },
    submit: async (command) => {
      submitted.push(command);
      return outcome;
    },
    log: log.logger,
    ...more,
  });
  return {
    members,
    changed,
    log,
    submitted,
    /** As the agent does it. */
    reload: () => changed.note({ failoverTimeoutMs, synchronous }) && members.keepSettings(),
    catchUp: (is: boolean) => {
      caughtUp = is;
    },
    configure: (ms: number) => {
      failoverTimeoutMs = ms;
    },
    setMode: (mode: AgentConfig["synchronous"]) => {
      synchronous = mode;
    },
    settle: (next: CommandBody) => {
      settlement = next;
    },
    answer: (next: Outcome) => {
      outcome = next;
    },
  };
}

test("a lease that was changed by a reload is proposed until it is accepted; one that merely differs is not", async () => {
  const { members, log, submitted, configure, reload, answer } = keeper();
  members.keepSettings();
  configure(2000);
  members.keepSettings();
  members.keepSettings();
  assert.deepEqual(submitted, []);
  assert.equal(log.lines.filter((line) => /is 2000 ms here, but 1000 ms in the cluster/.test(line)).length, 1);
  answer({ ok: false, code: "no-leader", message: "no leader is known" });
  reload();
  await settle();
  answer({ ok: true });
  members.keepSettings();
  await settle();
  const proposal = { type: "settings", leaseMs: 2000 };
  assert.deepEqual(submitted, [proposal, proposal]);
  members.keepSettings();
  assert.equal(submitted.length, 2, "the cluster's value differs again: an operator has changed it on another node");
});

test("a lease that is changed again while the first change is under way is proposed as well", async () => {
  const { members, submitted, configure, reload } = keeper();
  configure(2000);
  reload();
  configure(3000);
  reload();
  await settle();
  members.keepSettings();
  assert.deepEqual(submitted, [
    { type: "settings", leaseMs: 2000 },
    { type: "settings", leaseMs: 3000 },
  ]);
});

test("a lease that is changed back to an earlier value in the log is proposed once the agent has caught up", () => {
  const state = { ...steadyCluster().state };
  const { members, submitted, configure, reload, catchUp } = keeper({ state });
  catchUp(false);
  state.leaseMs = 2000;
  configure(2000);
  reload();
  members.keepSettings();
  state.leaseMs = 1000;
  catchUp(true);
  members.keepSettings();
  assert.deepEqual(submitted, [{ type: "settings", leaseMs: 2000 }]);
});

test("quorum mode ends by a change of the primary's setting, not by a setting that merely differs", async () => {
  const { members, submitted, setMode, reload } = keeper(quorumCluster());
  members.keepSettings();
  assert.deepEqual(submitted, []);
  setMode("quorum");
  reload();
  setMode("async");
  reload();
  await settle();
  assert.deepEqual(submitted, [{ type: "durabilityMode", mode: "async" }]);
  setMode("quorum");
  members.keepSettings();
  setMode("async");
  members.keepSettings();
  await settle();
  assert.equal(submitted.length, 1, "what was asked for is used up once the cluster does it");
});

test("the loss of the standbys does not end quorum mode after a change on the primary alone", async () => {
  const receivedAtMs = nodeContext.clock.now();
  const heard = new Map([2, 3].map((id) => [id, { receivedAtMs, gossip: gossip(id, { synchronous: "quorum" }) }]));
  const { members, submitted, setMode, reload } = keeper(quorumCluster(), {}, { gossip: heard });
  for (const mode of ["quorum", "async"] as const) {
    setMode(mode);
    reload();
  }
  heard.clear();
  members.keepSettings();
  await settle();
  assert.deepEqual(submitted, []);
});

test("the holder tells the others that its longer lease is over", async () => {
  const { members, submitted, settle: over } = keeper();
  const settlement: CommandBody = { type: "settleLease", token: { term: 1, index: 2 }, setAt: 9 };
  over(settlement);
  members.keepSettings();
  await settle();
  assert.deepEqual(submitted, [settlement]);
});

test("a delayed standby announces nofailover and the cause", () => {
  const settings = { peers: [], advertiseDsn: "host=b", raftPort: 7400, httpPort: 0, tags };
  const announced = (raftId: number, replayDelayMs: number | undefined, before = tags) => {
    const { state } = steadyCluster();
    const members = state.members.map((member) => ({ ...member, tags: before }));
    const node = keeper({ state }, settings, {
      identity: { meta: { raftId, incarnation: "disk" } },
      driver: { state: { ...state, members } },
      serverStatus: { observation: { replayDelayMs } },
    });
    node.members.keepRecord();
    return node.submitted[0]?.type === "updateMember" ? node.submitted[0].member.tags : null;
  };
  const delayed = { ...tags, nofailover: true, delayed: true };
  assert.deepEqual(announced(2, 1000), delayed);
  assert.deepEqual(announced(2, undefined, delayed), delayed, "the server does not answer");
  assert.deepEqual(announced(2, 0, delayed), tags);
  assert.deepEqual(announced(1, 1000), tags, "the primary ignores the setting");
});

test("the leader raises the protocol only while every other member is connected and has announced it", () => {
  const proposed = (role: string, connected: number[], ofThird: number) => {
    const { state } = steadyCluster();
    const config = { voters: [1, 2, 3], votersOutgoing: [], learners: [] };
    const { members, submitted } = keeper(
      { state },
      {},
      {
        selfId: 1,
        driver: { state, status: () => ({ role, config }) },
        transport: { connected: () => connected, spoken: () => new Map([[2, 7]]).set(3, ofThird) },
      },
    );
    members.keepProtocol();
    return submitted;
  };
  assert.deepEqual(proposed("leader", [2, 3], 7), [{ type: "raiseProtocol", protocol: 7, members: [1, 2, 3] }]);
  assert.deepEqual(
    [proposed("leader", [2], 7), proposed("leader", [2, 3], 6), proposed("follower", [2, 3], 7)],
    [[], [], []],
  );
});

test("a changed lease is proposed only once the change is on disk", async () => {
  const { members, changed, submitted, configure, reload } = keeper();
  await changed.resume({ readFile: async () => null, writeFile: settle } as never, () => "1 100");
  configure(2000);
  reload();
  assert.deepEqual(submitted, []);
  await changed.saved;
  members.keepSettings();
  assert.deepEqual(submitted, [{ type: "settings", leaseMs: 2000 }]);
});
