import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as settle } from "node:timers/promises";
import { checkDefaultPriority, checkLatency } from "../../../../src/agent/readiness-inputs.js";
import { ReadinessMonitor } from "../../../../src/agent/server/readiness.js";
import { type Finding, findingOf, restartBlocker, warning } from "../../../../src/control/values/findings.js";
import { newMember, steadyCluster, tags } from "../../control/fixtures.js";

const typo = restartBlocker("configuration", "work_men", "a typo", "Fix it.");

function create() {
  const world = {
    nowMs: 0,
    transition: false,
    awaitsStandbys: false,
    isFailing: false,
    hbaRevision: 1,
    local: async (): Promise<Finding[]> => [],
  };
  const calls: string[] = [];
  const warnings: string[] = [];
  const probe = (name: string) => async () => {
    calls.push(name);
    return [];
  };
  const monitor = new ReadinessMonitor({
    probes: {
      local: async (reparse) => {
        calls.push(reparse ? "reparse" : "files");
        return { findings: await world.local(), hbaText: "", hasPriorityTag: true };
      },
      copy: probe("copy"),
      login: probe("login"),
    },
    observed: () => [],
    areFactsStale: () => world.isFailing,
    peers: () => [{ member: { id: 2, ...newMember("b") }, hbaRevision: world.hbaRevision }],
    transition: () => world.transition,
    awaitsStandbys: () => world.awaitsStandbys,
    serverStopped: () => false,
    now: () => world.nowMs,
    log: { info: () => {}, warning: (text) => warnings.push(text) },
  });
  /** Returns the probes called since the last call. */
  const advance = async (seconds: number) => {
    for (let second = 0; second < seconds; second++) {
      world.nowMs += 1000;
      monitor.tick();
      await settle();
    }
    return calls.splice(0);
  };
  return { world, monitor, advance, warnings };
}

async function start() {
  const created = create();
  assert.deepEqual(await created.advance(6), ["reparse", "login"]);
  assert.deepEqual(await created.advance(30), ["copy", "files"]);
  return created;
}

test("an agent that starts during a failover makes its first check once the new primary waits for standbys", async () => {
  const { world, monitor, advance } = create();
  world.transition = true;
  assert.deepEqual([await advance(10), monitor.current.facts], [[], undefined]);
  world.awaitsStandbys = true;
  assert.deepEqual([await advance(10), monitor.current.facts], [["reparse"], {}]);
});

test("an idle node only reads files, and checks again after its own or a peer's reload", async () => {
  const { world, monitor, advance } = await start();
  assert.deepEqual(await advance(120), ["files", "files", "files", "files"]);
  monitor.reloaded();
  assert.deepEqual(await advance(1), ["reparse"]);
  world.hbaRevision += 1;
  assert.deepEqual(await advance(1), ["login"]);
});

test("the logins to a restarted peer wait for its first revision, but not for long", async () => {
  const { world, advance } = await start();
  world.hbaRevision = 0;
  assert.deepEqual(await advance(4), []);
  world.hbaRevision = 1;
  assert.deepEqual(await advance(1), ["login"]);
  world.hbaRevision = 0;
  assert.deepEqual(await advance(12), ["login"]);
});

test("no check runs during a failover unless it is stuck", async () => {
  const { world, monitor, advance } = await start();
  world.transition = true;
  monitor.reloaded();
  assert.equal((await monitor.check())[0]?.level, "unknown");
  assert.deepEqual(await advance(29), []);
  assert.deepEqual(await advance(5), ["reparse"]);
});

test("a problem is logged once, and again if it returns", async () => {
  const { world, advance, warnings } = await start();
  for (const findings of [[typo], [], [typo]]) {
    world.local = async () => findings;
    await advance(100);
  }
  assert.equal(warnings.length, 2);
});

test("a hanging check is reported as unknown and is not started again", async () => {
  const { world, monitor, advance } = await start();
  world.local = () => new Promise(() => {});
  const requests = [monitor.check([]), monitor.check([])];
  assert.deepEqual(await advance(100), ["reparse"]);
  assert.deepEqual(
    (await Promise.all(requests)).flat().map(({ level }) => level),
    ["unknown", "unknown"],
  );
});

test("a request does not reuse a run that began before it", async () => {
  const { world, monitor } = await start();
  void monitor.check([]);
  world.local = async () => [typo];
  assert.deepEqual(await monitor.check([]), [typo]);
});

test("latency beyond a quarter of the lease is a warning", () => {
  const findings = checkLatency(steadyCluster().state, (id) => [null, 250, 251][id - 1] ?? null);
  assert.deepEqual(
    findings.map(({ level, subject }) => [level, subject]),
    [["warning", "c"]],
  );
});

test("an untagged node warns if it outranks a tagged node that may be promoted", () => {
  const warnings = [0, 2, 200].map((failoverPriority) => {
    const cluster = steadyCluster();
    cluster.add(newMember("d", { tags: { ...tags, failoverPriority } }));
    return checkDefaultPriority(cluster.state, 1).length;
  });
  assert.deepEqual(warnings, [0, 1, 0]);
});

test("gossip has the facts of all findings, and their evidence before more severe findings", async () => {
  const { world, monitor } = await start();
  const link = warning("link", "b", "no answer", "Open the port.");
  const others = (count: number, finding: Finding) =>
    Array.from({ length: count }, (_, index) => ({ ...finding, subject: `s${index}` }));
  const undialed = (name: string) => findingOf({ undialed: [name] }, link);
  world.local = async () => [...others(50, typo), undialed("b")];
  await monitor.check();
  assert.deepEqual(monitor.current.facts, { undialed: ["b"] });
  assert.deepEqual(monitor.current.readiness?.findings, [...others(11, typo), link]);

  world.local = async () => others(20, link).map(({ subject }) => undialed(subject));
  await monitor.check();
  assert.deepEqual([monitor.current.facts?.undialed?.length, monitor.current.readiness?.findings.length], [20, 12]);
});

test("gossip says that the facts are stale for as long as a monitor is failing", async () => {
  const { world, monitor } = await start();
  await monitor.check();
  for (world.isFailing of [true, false]) {
    monitor.tick();
    assert.deepEqual(monitor.current.facts, world.isFailing ? { areStale: true } : {});
  }
});
