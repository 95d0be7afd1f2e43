import assert from "node:assert/strict";
import { test } from "node:test";
import type { AgentConfig } from "../../../../src/control/config/agent-config.js";
import type { Gossip, SwitchoverProgress } from "../../../../src/control/peers/gossip.js";
import type { Heard } from "../../../../src/control/peers/heard.js";
import type { OwnNode } from "../../../../src/features/proxy/agent/own-node.js";
import { Poolers, type PoolersOptions } from "../../../../src/features/proxy/agent/poolers.js";
import { PoolerSweep, type PoolerSweepOptions } from "../../../../src/features/proxy/agent/sweep.js";
import { poolerRoleName } from "../../../../src/features/proxy/state/keys.js";
import {
  outdatedRevision,
  type PoolerReport,
  routeExpiryMs,
  routePollMs,
} from "../../../../src/features/proxy/state/route.js";
import { configOf, nodeContext } from "../../agent/fakes.js";
import { SteppedClock } from "../../agent/stepped-clock.js";
import { gossip, newMember, quorumCluster, steadyCluster } from "../../control/fixtures.js";

test("only a serving primary that has caught up says that a key is revoked", async () => {
  const cluster = steadyCluster(["a", "b", "c"]);
  const poll = (change: Partial<PoolersOptions>) =>
    new Poolers({
      ...nodeContext,
      selfId: 1,
      state: () => cluster.state,
      server: {},
      readBarrier: { caughtUp: true },
      lease: { token: cluster.first, live: true, open: true },
      driver: { status: () => ({ applied: 1 }) },
      serverStatus: { leaving: false, serverGone: false },
      switchoverProgress: () => null,
      ...change,
    }).poll({ digest: "unknown" });
  await assert.rejects(poll({}), { code: "revoked-key" });
  for (const change of [
    { selfId: 2 },
    { readBarrier: { caughtUp: false } },
    { lease: { token: cluster.first, live: false, open: true } },
  ])
    await assert.rejects(poll(change), { code: "not-authenticated" });
});

test("the primary disables the role of a revoked key after an error, even if it cannot be dropped", async () => {
  const cluster = steadyCluster(["a", "b", "c"]);
  cluster.apply({ type: "poolerKey", digest: "kept", valid: true });
  const disabled: string[] = [];
  let nowMs = 0;
  const options: PoolerSweepOptions = {
    log: nodeContext.log,
    clock: { ...nodeContext.clock, now: () => nowMs },
    state: () => cluster.state,
    server: {
      poolerRoles: {
        list: async () => (nowMs === 0 ? Promise.reject(new Error("locked")) : ["kept", "gone"].map(poolerRoleName)),
        disable: async (name) => void disabled.push(name),
        drop: () => Promise.reject(new Error("objects depend on it")),
      },
    },
  };
  const sweep = new PoolerSweep(options);
  for (; nowMs < 10_000; nowMs += 1000) await sweep.poll();
  assert.deepEqual(disabled, [poolerRoleName("gone")]);
});

test("the primary also drops the roles that were created before force-quorum", async () => {
  const dropped: string[] = [];
  await new PoolerSweep({
    ...nodeContext,
    state: () => ({ ...steadyCluster(["a"]).state, superseded: ["former"] }),
    server: {
      poolerRoles: {
        list: async (clusterIds) => (clusterIds.includes("former") ? [poolerRoleName("gone")] : []),
        disable: async () => undefined,
        drop: async (name) => void dropped.push(name),
      },
    },
  }).poll();
  assert.deepEqual(dropped, [poolerRoleName("gone")]);
});

/** An agent in a cluster whose primary is a (ID 1), and in which the pooler key "key" is registered. */
function agent(selfId = 1, more: Partial<PoolersOptions> = {}) {
  const cluster = steadyCluster();
  cluster.apply({ type: "poolerKey", digest: "key", valid: true });
  const clock = new SteppedClock();
  const heard = new Map<number, Heard>();
  const dropped: string[] = [];
  const lease = { token: cluster.first, live: true, open: true };
  const switchover = { progress: null as SwitchoverProgress | null };
  const serverStatus = { leaving: false, serverGone: false };
  const poolers = new Poolers({
    ...nodeContext,
    selfId,
    clock,
    gossip: heard,
    state: () => cluster.state,
    server: {
      poolerRoles: {
        list: async () => ["key", "revoked"].map(poolerRoleName),
        loginLimits: async () => ({ connections: 97, databases: { [poolerRoleName("key")]: ["shop"] } }),
        disable: async () => undefined,
        drop: async (name) => void dropped.push(name),
      },
    },
    readBarrier: { caughtUp: true },
    lease,
    driver: { status: () => ({ applied: cluster.index }) },
    serverStatus,
    switchoverProgress: () => switchover.progress,
    ...more,
  });
  const ask = (report: Partial<PoolerReport> & { digest?: string; isTooOld?: boolean } = {}) =>
    clock.finish(
      poolers.poll({ digest: "key", name: "p", revision: "", state: "serving", usesLookup: true, ...report }),
    );
  return {
    cluster,
    clock,
    dropped,
    lease,
    serverStatus,
    poolers,
    ask,
    hearPrimary: (reported: Partial<Gossip>) => heard.set(1, { receivedAtMs: 0, gossip: gossip(1, reported) }),
    hearStandby: (id: number) => heard.set(id, { receivedAtMs: clock.now(), gossip: gossip(id, { role: "standby" }) }),
    beginDrain: () => Object.assign(switchover, { progress: { text: "draining", draining: true } }),
  };
}

type Change = (node: ReturnType<typeof agent>) => unknown;

async function statusAfter(selfId: number, ...changes: Change[]): Promise<string> {
  const node = agent(selfId);
  for (const change of changes) change(node);
  return (await node.ask()).status;
}

test("the primary's agent pauses the poolers unless its server accepts writes under the current token", async () => {
  const promoteAgain: Change = ({ cluster }) => {
    cluster.begin();
    cluster.promote(1, cluster.first);
  };
  const cases: Array<[string, Change]> = [
    ["not open", ({ lease }) => Object.assign(lease, { open: false })],
    ["expired", ({ lease }) => Object.assign(lease, { live: false })],
    ["earlier token", promoteAgain],
    ["stopping", ({ serverStatus }) => Object.assign(serverStatus, { leaving: true })],
    ["exited", ({ serverStatus }) => Object.assign(serverStatus, { serverGone: true })],
  ];
  assert.equal(await statusAfter(1), "open");
  for (const [what, change] of cases) assert.equal(await statusAfter(1, change), "hold", what);
});

test("a standby's agent pauses the poolers from a release or failover until the next primary opens", async () => {
  const { cluster, ask } = agent(2);
  const steps: Array<[() => unknown, string]> = [
    [() => undefined, "open"],
    [() => cluster.apply({ type: "release", token: cluster.first, shutdownLsn: "0/200", text: "t" }), "hold"],
    [() => cluster.failover(3, cluster.first, 3, "0/200"), "open"],
    [() => cluster.begin(), "hold"],
    [() => cluster.promote(1, cluster.first), "hold"],
    [() => cluster.grant(), "hold"],
    [() => cluster.opened(4, "0/200"), "open"],
  ];
  for (const [index, [step, status]] of steps.entries()) {
    step();
    assert.equal((await ask()).status, status, `step ${index}`);
  }
});

test("in a switchover, a standby's agent pauses the poolers once the primary drains or stops", async () => {
  const handover: Change = ({ cluster }) => cluster.apply({ type: "handover", from: cluster.first, target: 2 });
  const cases: Array<[Partial<Gossip>, string]> = [
    [{ state: "running", switchover: { text: "writing a checkpoint", draining: false } }, "open"],
    [{ state: "running", switchover: { text: "draining", draining: true } }, "hold"],
    [{ state: "stopping" }, "hold"],
    [{ state: "stopped" }, "hold"],
  ];
  for (const [reported, status] of cases) {
    const hear: Change = ({ hearPrimary }) => hearPrimary({ role: "primary", ...reported });
    assert.equal(await statusAfter(2, hear, handover), status, JSON.stringify(reported));
    assert.equal(await statusAfter(2, hear), "open", "the last gossip outlasts a canceled switchover");
  }
});

test("a route names the primary and the HTTP endpoints, and says whether it comes from the primary", async () => {
  const { cluster, ask } = agent();
  cluster.add(newMember("d", { httpAddress: "https://d:8443" }));
  cluster.add(newMember("e", { httpAddress: null }));
  const route = await ask();
  assert.deepEqual(route.primary, { name: "a", host: "a", port: 5432 });
  assert.deepEqual(route.agents, ["http://a:8008", "http://b:8008", "http://c:8008", "https://d:8443"]);
  assert.deepEqual([route.fromHolder, (await agent(2).ask()).fromHolder], [true, false]);
  cluster.begin();
  const { primary, fromHolder } = await ask();
  assert.deepEqual([primary, fromHolder], [null, false]);
});

test("a poll is answered at once if the pooler's route is outdated, and otherwise when the route changes", async () => {
  const { cluster, clock, poolers, ask } = agent();
  const { revision } = await ask();
  assert.equal(clock.now(), 0);
  clock.after(100, () => poolers.notify());
  clock.after(200, () => {
    cluster.begin();
    poolers.notify();
  });
  assert.deepEqual([(await ask({ revision })).status, clock.now()], ["hold", 200]);
});

test("during a drain, only a pooler that has drained is kept waiting for a change", async () => {
  const { clock, ask, beginDrain } = agent();
  beginDrain();
  const { revision } = await ask();
  await ask({ revision, state: "serving" });
  assert.equal(clock.now(), 0);
  await ask({ revision, state: "drained" });
  assert.equal(clock.now(), routePollMs);
});

test("a pooler counts as drained only if it says so in reply to the current drain", async () => {
  const { poolers, ask, beginDrain } = agent();
  const before = await ask();
  beginDrain();
  const { revision } = await ask({ revision: before.revision, state: "drained" });
  assert.deepEqual(poolers.undrained(), ["p"], "the report predates the drain");
  await ask({ revision, state: "serving" });
  assert.deepEqual(poolers.undrained(), ["p"], "it still has transactions");
  await ask({ revision, state: "drained" });
  assert.deepEqual(poolers.undrained(), []);
  beginDrain();
  assert.deepEqual(poolers.undrained(), ["p"], "it may have resumed between the drains");
});

test("a pooler that paused because the lease had lapsed does not count as drained", async () => {
  const { poolers, lease, ask, beginDrain } = agent();
  beginDrain();
  lease.live = false;
  await ask({ revision: (await ask()).revision, state: "drained" });
  assert.deepEqual(poolers.undrained(), ["p"]);
});

test("a pooler is forgotten when it is down, its key is revoked, or it has been silent for 3 s", async () => {
  const { cluster, clock, poolers, ask } = agent();
  cluster.apply({ type: "poolerKey", digest: "other", valid: true });
  for (const report of [{ name: "down" }, { name: "revoked", digest: "other" }, { name: "silent" }]) await ask(report);
  await clock.advance(routeExpiryMs - 1);
  assert.deepEqual(poolers.connected(), ["down", "revoked", "silent"]);
  await ask({ name: "down", state: "down" });
  cluster.apply({ type: "poolerKey", digest: "other", valid: false });
  assert.deepEqual(poolers.connected(), ["silent"]);
  await clock.advance(1);
  assert.deepEqual(poolers.connected(), []);
});

test("a new agent gives the poolers a second to reconnect, unless no key is registered", async () => {
  const { clock, poolers } = agent();
  assert.equal(poolers.areKnown, false);
  await clock.advance(1000);
  assert.equal(poolers.areKnown, true);
  const unpooled = agent();
  unpooled.cluster.apply({ type: "poolerKey", digest: "key", valid: false });
  assert.equal(unpooled.poolers.areKnown, true);
});

test("only the primary warns of poolers that use copies of the passwords", async () => {
  const warnedOf = async (selfId: number) => {
    const { poolers, ask } = agent(selfId);
    await ask({ name: "lookup" });
    await ask({ name: "copies", usesLookup: false });
    return poolers.findings.map(({ subject }) => subject);
  };
  assert.deepEqual([await warnedOf(1), await warnedOf(2)], [["copies"], []]);
});

test("a check asks each pooler about the running nodes, and turns its answer into findings", async () => {
  const { clock, poolers, ask, hearStandby } = agent();
  const { revision } = await ask();
  hearStandby(2);
  const checked = poolers.check();
  await clock.advance(0);
  const { check } = await ask({ revision });
  assert.deepEqual(
    check?.nodes.map(({ agent, server }) => [agent, server?.host]),
    [
      ["http://a:8008", "a"],
      ["http://b:8008", "b"],
    ],
  );
  assert.deepEqual(check.databases, ["shop"]);
  const problems = ["b", "*", undefined].map(
    (successor) => ({ level: "error", successor, problem: "fails", fix: "" }) as const,
  );
  await ask({ checked: { id: check.id - 1, problems } });
  assert.equal(poolers.findings.length, 0, "that answer is to an earlier check");
  await ask({ checked: { id: check.id, problems } });
  await clock.finish(checked);
  assert.deepEqual(
    poolers.findings.map(({ problem, blocks, peer }) => [problem, blocks, peer]),
    [
      ["proxy p fails", ["switchover"], 2],
      ["proxy p fails", ["switchover"], undefined],
      ["proxy p fails", [], undefined],
    ],
  );
});

test("a check asks only four of the containers that share a key", async () => {
  const { clock, poolers, ask } = agent();
  const reports = [..."abcdefg"].map((name) => ({ name, isReplaceable: name !== "g" }));
  for (const report of reports) await ask(report);
  const checked = poolers.check();
  await clock.advance(0);
  const asked = [];
  for (const report of reports) if ((await ask(report)).check) asked.push(report.name);
  await clock.finish(checked);
  assert.deepEqual(asked, [..."abcdg"]);
});

test("the primary warns of a short lease_wait only in quorum mode, and only if a proxy is connected", async () => {
  const warnedOf = async (cluster: ReturnType<typeof steadyCluster>, leaseWaitMs: number) => {
    cluster.apply({ type: "poolerKey", digest: "key", valid: true });
    const { poolers, ask } = agent(1, { state: () => cluster.state, config: () => configOf({ leaseWaitMs }) });
    assert.equal(poolers.findings.length, 0);
    await ask();
    return poolers.findings.map(({ subject }) => subject);
  };
  assert.deepEqual(await warnedOf(quorumCluster(), 9999), ["pg_replica.lease_wait"]);
  assert.deepEqual(await warnedOf(quorumCluster(), 0), ["pg_replica.lease_wait"]);
  assert.deepEqual(await warnedOf(quorumCluster(), 10_000), []);
  assert.deepEqual(await warnedOf(steadyCluster(), 0), []);
});

test("a controller that does not answer is reported as not checked, and blocks nothing", async () => {
  const { clock, poolers, ask } = agent();
  const poll = async () => {
    await ask({ name: "silent" });
  };
  await poll();
  const checked = poolers.check();
  await clock.finish(checked);
  await poll();
  assert.deepEqual(
    poolers.findings.map(({ subject, level, blocks }) => [subject, level, blocks]),
    [["silent", "unknown", []]],
  );
});

test("a pooler's problem still blocks a switchover if the next check is not answered in time", async () => {
  const { clock, poolers, ask } = agent();
  await ask();
  const checked = poolers.check();
  await clock.advance(0);
  const id = (await ask()).check?.id ?? 0;
  await ask({ checked: { id, problems: [{ level: "error", successor: "*", problem: "", fix: "" }] } });
  await clock.finish(checked);
  for (let round = 0; round < 2; round++) {
    await clock.finish(poolers.check());
    await ask();
    assert.deepEqual(
      poolers.findings.map(({ level, blocks }) => `${level} ${blocks}`),
      ["error switchover", "unknown "],
    );
  }
});

const ofProxy = { host: "127.0.0.1", isLocal: true, primaryPort: 5000, pooledPort: 6432, poolMode: "transaction" };
const shared = { addresses: { ...ofProxy, host: "10.0.0.1", isLocal: false } };
const fleet = Array.from({ length: 15 }, (_, at) => `web${at + 10}:6432`);

test("a key that no proxy uses, and a fleet that scales down to zero, give no finding", async () => {
  for (const isReplaceable of [false, true]) {
    const { clock, poolers, ask } = agent();
    for (const count of [0, 15, 1, 0]) {
      await clock.advance(10_000);
      for (const name of fleet.slice(0, count)) await ask({ name, isReplaceable, addresses: ofProxy });
      assert.deepEqual([poolers.findings, poolers.roster.proxies().length], [[], count]);
    }
  }
});

test("a local proxy whose PgBouncer stays down is an error until its host goes", async () => {
  const { clock, poolers, ask } = agent();
  const problemsAfter = async (seconds: number) => {
    for (let second = 0; second < seconds; second++) {
      await ask({ addresses: ofProxy, state: "down" });
      await clock.advance(1000);
    }
    return poolers.findings.map(({ level, problem }) => `${level}: ${problem}`);
  };
  assert.deepEqual(await problemsAfter(2), []);
  assert.deepEqual(await problemsAfter(4), ["error: proxy p cannot control PgBouncer"]);
  await clock.advance(routeExpiryMs);
  assert.deepEqual(poolers.findings, []);
});

test("a silent proxy for other hosts is an error, and counts as retired only while others use its key", async () => {
  const { clock, poolers, ask } = agent();
  await ask(shared);
  await clock.advance(10_000);
  assert.match(poolers.findings[0]?.fix ?? "", /^Run "pg_replica proxy setup --node-address .* revoke key"/);
  await ask({ name: "other", addresses: ofProxy });
  assert.match(poolers.findings[0]?.fix ?? "", /other proxies still use its key/);
  await clock.advance(3_600_000);
  assert.deepEqual(
    poolers.findings.map(({ level, problem }) => `${level}: ${problem}`),
    ["error: proxy p no longer follows the cluster"],
  );
  await ask({ name: "other", addresses: ofProxy });
  assert.deepEqual(poolers.findings, []);
});

test("fifteen proxies give one finding for each cause, although each names its own address", async () => {
  const { clock, poolers, ask } = agent();
  for (const name of fleet) await ask({ name });
  const checked = poolers.check();
  await clock.advance(0);
  const id = (await ask({ name: "web10:6432" })).check?.id ?? 0;
  for (const [at, name] of fleet.entries()) {
    const address = at % 2 === 0 ? `10.0.1.${at}` : `fd00::${at}`;
    const problems = [
      { level: "error", successor: "b", problem: "finds a closed port", fix: "Open it." },
      { level: "error", successor: "c", problem: `has no rule for "${address}"`, fix: `Admit ${address} there.` },
      ...(at === 3 ? [{ level: "warning", problem: "has a problem of its own", fix: "" } as const] : []),
    ] as const;
    await ask({ name, checked: { id, problems } });
  }
  await clock.finish(checked);
  assert.deepEqual(
    poolers.findings.map(({ problem, fix, peer }) => [problem.replace(/web11.* and/, "... and"), fix, peer]),
    [
      ["proxy web10:6432 finds a closed port (likewise ... and 6 more)", "Open it.", 2],
      [
        'proxy web10:6432 has no rule for "10.0.1.0" (likewise ... and 6 more)',
        "Admit 10.0.1.0 there. Do the same for the other proxies.",
        3,
      ],
      ["proxy web13:6432 has a problem of its own", "", undefined],
    ],
  );
});

test("fifteen proxies that are outdated in the same way give one finding", async () => {
  const { poolers, ask } = agent();
  for (const name of fleet) await ask({ name, usesLookup: false });
  assert.equal(poolers.findings.length, 1);
});

test("the primary warns once the pools in use can take all of its connections, also those of unchecked containers", async () => {
  const problemsOf = async (count: number, poolLimit: number, isReplaceable = false) => {
    const { clock, poolers, ask } = agent();
    const reports = fleet.slice(0, count).map((name) => ({ name, isReplaceable }));
    for (const report of reports) await ask(report);
    const checked = poolers.check();
    await clock.advance(0);
    const delays = [];
    for (const report of reports) {
      const { check } = await ask(report);
      if (check === undefined) continue;
      delays.push(check.delayMs);
      await ask({ ...report, checked: { id: check.id, problems: [], poolLimit } });
    }
    await clock.finish(checked);
    assert.equal(new Set(delays).size, delays.length, "the proxies do not log in all at once");
    return poolers.findings.map(({ check, problem }) => `${check}: ${problem}`);
  };
  const warning =
    "pools: the pools of 6 proxies can open 120 connections, and the primary accepts 97 from applications";
  assert.deepEqual([await problemsOf(15, 0), await problemsOf(4, 20)], [[], []]);
  assert.deepEqual([await problemsOf(6, 20), await problemsOf(6, 20, true)], [[warning], [warning]]);
});

test("a proxy whose host was renamed is not missed under its old name", async () => {
  const { clock, poolers, ask } = agent();
  const from = (name: string, source: string) => {
    const access = { sources: { a: source }, admit: [], isLocal: false, hasHaproxy: true, filtersPool: true };
    return ask({ name, addresses: { ...ofProxy, isLocal: false }, access });
  };
  await from("old", "10.0.0.1");
  await from("gone", "10.0.0.2");
  await clock.advance(10_000);
  await from("new", "10.0.0.1");
  assert.deepEqual(
    poolers.findings.map(({ subject }) => subject),
    ["gone"],
  );
  assert.deepEqual(
    poolers.roster.proxies().map(({ name }) => name),
    ["gone", "new"],
  );
});

test("the primary warns before the proxies use up its HTTP connections", async () => {
  const { poolers, ask } = agent();
  const subjects = () => poolers.findings.map(({ subject }) => subject);
  for (let count = 1; count <= 200; count++) await ask({ name: `host${count}` });
  assert.deepEqual(subjects(), []);
  await ask({ name: "one-more" });
  assert.deepEqual(subjects(), ["proxies"]);
});

test("a proxy of an unsupported release is refused and reported, and no switchover waits for it", async () => {
  const { clock, poolers, ask } = agent();
  for (let polls = 0; polls < 7; polls++) {
    await assert.rejects(ask({ isTooOld: true }), { code: "old-member", message: /before 0.9.0/ });
    await clock.advance(1000);
  }
  assert.deepEqual(poolers.undrained(), []);
  assert.match(
    poolers.findings.map(({ level, problem, fix }) => `${level}: ${problem}. ${fix}`).join("\n"),
    /^error: \w+ p is refused, .* Upgrade pg_replica on its host.*$/,
  );
});

test("a pooler container that has gone silent is not missed once another one has its key", async () => {
  const { clock, poolers, ask } = agent();
  for (const name of fleet) await ask({ ...shared, name, isReplaceable: true });
  await clock.advance(10_000);
  assert.equal(poolers.findings.length, 1);
  await ask({ ...shared, name: "successor", isReplaceable: true });
  assert.deepEqual(poolers.findings, []);
});

test("only the primary drops the role of a revoked key", async () => {
  const droppedBy = async (selfId: number) => {
    const { clock, poolers, dropped } = agent(selfId);
    poolers.notify();
    await clock.advance(0);
    return dropped;
  };
  assert.deepEqual([await droppedBy(1), await droppedBy(2)], [[poolerRoleName("revoked")], []]);
});

test("a pooler gets the access rules only if the route that it has acted on had others", async () => {
  const ownNode = { revision: 1, rulesId: "first", condition: { isReadable: false, rules: [] }, async refresh() {} };
  const config = () => configOf({ server: { guardsPools: true } as AgentConfig["server"] });
  const { ask } = agent(1, { config, ownNode: ownNode as unknown as OwnNode });
  const first = await ask();
  assert.equal(first.node?.guardsPools, true);
  assert.deepEqual(first.node?.rules, []);
  ownNode.revision++;
  const second = await ask({ revision: first.revision });
  assert.equal(second.node?.rules, undefined);
  const afterFailures = outdatedRevision(outdatedRevision(second.revision));
  assert.notEqual(afterFailures, second.revision);
  assert.equal((await ask({ revision: afterFailures })).node?.rules, undefined, "a controller whose polls have failed");
  assert.equal((await ask({ isTrial: true, canCheck: true })).node?.rules, undefined, "a controller's check");
  assert.deepEqual((await ask({ isTrial: true })).node?.rules, [], "a command on the proxy's host");
  assert.deepEqual((await ask()).node?.rules, [], "a controller that has restarted");
  ownNode.rulesId = "second";
  assert.deepEqual((await ask({ revision: second.revision })).node?.rules, []);
});

test("polls without news end together, and none later than it would alone", async () => {
  const { ask, poolers, clock } = agent();
  const { revision } = await ask();
  const endOf = (name: string) => poolers.poll({ digest: "key", name, revision, state: "serving" }).then(clock.now);
  const first = endOf("p");
  await clock.advance(1000);
  assert.deepEqual(await clock.finish(Promise.all([first, endOf("q")])), [routePollMs, routePollMs]);
  assert.equal(await clock.finish(endOf("q")), 2 * routePollMs);
});

/** Thirty poolers have open polls. Only "p0" can wait for longer than `routePollMs`. */
async function crowd(sayUnchanged: () => boolean) {
  const node = agent();
  const { revision } = await node.ask({ name: "p0" });
  const poll = (name: string, more = {}) =>
    node.poolers.poll({ digest: "key", name, revision, state: "serving", ...more });
  const follow = async (name: string) => {
    while (node.clock.now() < 4 * routePollMs && (await poll(name)).revision === revision);
  };
  for (let index = 1; index < 30; index++) void follow(`p${index}`);
  return { ...node, answered: poll("p0", { sayUnchanged }) };
}

test("among many poolers, one that can wait is only told that nothing has changed, and stays connected", async () => {
  const toldAtMs: number[] = [];
  const { clock, poolers, answered } = await crowd(() => toldAtMs.push(clock.now()) > 0);
  await clock.finish(answered);
  assert.deepEqual([toldAtMs, clock.now()], [[routePollMs, 2 * routePollMs], 3 * routePollMs]);
  assert(poolers.connected().includes("p0"));
});

test("a poll that is kept open ends at once at a change, and is never told that an outdated route holds", async () => {
  for (const isNotified of [true, false]) {
    let told = 0;
    const { clock, poolers, lease, answered } = await crowd(() => ++told > 0);
    await clock.advance(routePollMs + 100);
    lease.live = false;
    if (isNotified) poolers.notify();
    const { status } = await clock.finish(answered);
    assert.deepEqual([status, told, clock.now()], ["hold", 1, isNotified ? routePollMs + 100 : 2 * routePollMs]);
  }
});

test("a pooler whose connection has closed during its poll is lost as soon as any other", async () => {
  const { clock, poolers } = await crowd(() => false);
  await clock.advance(routeExpiryMs);
  assert(!poolers.connected().includes("p0"));
});

test("the poolers that a change wakes together are answered in turns, between which timers run", async () => {
  const { ask, poolers, clock, lease } = agent();
  const { revision } = await ask();
  const events: string[] = [];
  const polls = ["p", "q", "r"].map(async (name) => {
    events.push((await poolers.poll({ digest: "key", name, revision, state: "serving" })).status);
    clock.after(0, () => events.push("timer"));
  });
  lease.live = false;
  poolers.notify();
  await clock.finish(Promise.all(polls), 0);
  assert.deepEqual(
    events.filter((event) => event !== "timer"),
    ["hold", "hold", "hold"],
  );
  assert(events.indexOf("timer") !== -1 && events.indexOf("timer") < events.lastIndexOf("hold"), events.join());
});

test("a key's surplus poolers get their route but are not listed, and take no room from another key", async () => {
  const { cluster, clock, poolers } = agent();
  cluster.apply({ type: "poolerKey", digest: "other", valid: true });
  const addresses = { host: "h", isLocal: false, pooledPort: 6432, poolMode: "transaction" };
  const poll = (digest: string, name: string) => poolers.poll({ digest, name, state: "serving", addresses });
  const names = Array.from({ length: 600 }, (_, at) => `web${at}`);
  const routes = await clock.finish(Promise.all([...names.map((name) => poll("key", name)), poll("other", "app")]));
  assert.deepEqual(new Set(routes.map(({ primary }) => primary?.name)), new Set(["a"]));
  assert.deepEqual([poolers.byKey().key?.length, poolers.byKey().other], [256, ["app"]]);
  assert.match(poolers.findings.at(-1)?.fix ?? "", /key has 256; .* "pg_replica proxy revoke key"/);

  await clock.advance(routeExpiryMs);
  await clock.finish(poll("key", "new"));
  assert.deepEqual(poolers.byKey().key, ["new"]);
  assert(poolers.roster.proxies().some(({ name }) => name === "app"));
  assert.equal(poolers.roster.size, 256 + 1);
});

test("a pooler cannot report a drain, an address or a check for its namesake with another key", async () => {
  const { cluster, clock, poolers, ask, beginDrain } = agent();
  cluster.apply({ type: "poolerKey", digest: "other", valid: true });
  const at = (host: string) => ({ host, isLocal: false, pooledPort: 6432, poolMode: "transaction" });
  await ask({ addresses: at("real") });
  await ask({ digest: "other", addresses: at("false") });
  assert.deepEqual(
    poolers.roster.proxies().map(({ host }) => host),
    ["real", "false"],
  );
  const checked = poolers.check();
  await clock.advance(0);
  const id = (await ask()).check?.id ?? assert.fail();
  await ask({ digest: "other", checked: { id, problems: [] } });
  await ask({ checked: { id, problems: [{ level: "error", problem: "fails", fix: "" }] } });
  await clock.finish(checked);
  assert(poolers.findings.some(({ problem }) => problem === "proxy p fails"));

  beginDrain();
  const { revision } = await ask();
  void poolers.poll({ digest: "other", name: "p", state: "drained", revision });
  assert.deepEqual(poolers.undrained(), ["p"]);
});

test("poolers contribute a limited number of findings, of which those that refuse a switchover come first", async () => {
  const { clock, poolers, ask } = agent();
  for (const name of "pqr") await ask({ name });
  const checked = poolers.check();
  await clock.advance(0);
  for (const name of "pqr") {
    const id = (await ask({ name })).check?.id ?? assert.fail();
    const successor = name === "r" ? "*" : undefined;
    const problems = [..."stuvwx"].map(
      (text) => ({ level: "error", successor, problem: name + text, fix: "" }) as const,
    );
    await ask({ name, checked: { id, problems } });
  }
  await clock.finish(checked);
  assert.equal(poolers.findings.map(({ subject }) => subject).join(""), "pprrrrrr");
});

test("the route offers the peers' CA, and says whether it covers the servers", async () => {
  assert.equal((await agent().ask()).trust, undefined);
  let ca = "first";
  const config = () => configOf({ tlsCaFile: "/ca.crt" });
  const { cluster, ask } = agent(2, { config, network: { peerCa: () => ca } });
  const first = await ask();
  assert.deepEqual(first.trust, { ca, members: [..."abc"], coversServers: false });
  ca = "second";
  assert.notEqual((await ask()).revision, first.revision);
  const coversWith = (...dsns: string[]) => {
    const members = cluster.state.members.map((member, at) => ({ ...member, dsn: dsns[at % dsns.length] ?? "" }));
    const state = () => ({ ...cluster.state, members });
    return agent(2, { config, state, network: { peerCa: () => ca } }).poolers.offer.trust?.coversServers;
  };
  const verifying = "sslmode=verify-full sslrootcert=/ca.crt";
  assert.equal(coversWith(verifying), true);
  assert.equal(coversWith(verifying, "sslmode=verify-full sslrootcert=/company.crt"), false);
  assert.equal(coversWith(verifying, "sslmode=prefer sslrootcert=/ca.crt"), false);
});

test("the peers' CA does not cover a server without standbys that has been given another certificate", () => {
  const { state } = agent().cluster;
  let members = state.members.map((member) => ({ ...member, dsn: "sslmode=verify-full sslrootcert=/ca.crt" }));
  let servesOther = true;
  const { offer } = agent(2, {
    config: () => configOf({ tlsCaFile: "/ca.crt" }),
    state: () => ({ ...state, members }),
    network: { peerCa: () => "ca", servesOtherCertificate: () => servesOther },
  }).poolers;
  assert.equal(offer.trust?.coversServers, true);
  members = members.slice(1, 2);
  assert.equal(offer.trust?.coversServers, false);
  servesOther = false;
  assert.equal(offer.trust?.coversServers, true);
});
