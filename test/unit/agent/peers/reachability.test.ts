import assert from "node:assert/strict";
import { once } from "node:events";
import { type AddressInfo, createServer } from "node:net";
import { test } from "node:test";
import { refusesConnections, whyNoConnection } from "../../../../src/agent/adapters/port-probe.js";
import { GossipTable } from "../../../../src/agent/peers/gossip.js";
import { Reachability } from "../../../../src/agent/peers/reachability.js";
import type { AgentConfig } from "../../../../src/control/config/agent-config.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import { warning } from "../../../../src/control/values/findings.js";
import { gossip, steadyCluster } from "../../control/fixtures.js";
import { SteppedClock } from "../stepped-clock.js";

/** Standby b of a cluster whose primary is a. */
const standby = () => node(2);

function node(selfId: number, failoverDelayMs = 4000) {
  const { state, first: token } = steadyCluster();
  const clock = new SteppedClock();
  const gossipTable = new GossipTable(selfId, () => 1000, clock.now);
  const reported = new Map<number, Partial<Gossip>>([
    [1, { role: "primary", state: "running", unheard: [] }],
    [2, { state: "streaming" }],
    [3, { state: "streaming" }],
  ]);
  const closed = new Set<number>();
  const undialed = new Set<number>();
  const tested: number[] = [];
  const reachability = new Reachability({
    clock,
    gossipTable,
    selfId,
    state: () => state,
    gossip: gossipTable.gossip,
    latency: { longestMs: 0 },
    config: () => ({ unresponsiveTimeoutMs: 15_000, failoverDelayMs }) as AgentConfig,
    transport: { failure: (id) => (undialed.has(id) ? "no answer" : null) },
    network: {
      async whyNoConnection(dsn) {
        const id = state.members.find((member) => member.dsn === dsn)?.id ?? 0;
        tested.push(id);
        return closed.has(id) ? "connection refused" : null;
      },
    },
  });
  async function run(seconds: number) {
    for (let second = 0; second < seconds; second++) {
      await clock.advance(1000);
      for (const [id, one] of reported) gossipTable.note(id, gossip(id, one));
      reachability.tick();
    }
    await clock.advance(0);
    return reachability.findings.map(({ check, subject }) => `${check} ${subject}`);
  }
  return { reachability, token, reported, closed, undialed, tested, run };
}

test("each server's port is tested twice a minute, and a closed one is reported until it opens", async () => {
  const { closed, tested, run } = standby();
  assert.deepEqual(await run(60), []);
  // Its own port is tested only until it has answered.
  assert.deepEqual(tested, [2, 1, 3, 1, 3]);
  closed.add(3);
  assert.deepEqual(await run(30), ["login c"]);
  closed.clear();
  assert.deepEqual(await run(5), []);
});

test("a server that has stopped is not reported as unreachable", async () => {
  const { reachability, closed, reported, run } = standby();
  await run(1);
  closed.add(3);
  await reachability.check();
  assert.deepEqual(await run(0), ["login c"]);
  reported.set(3, { role: "stopped", state: "stopped" });
  assert.deepEqual(await run(1), []);
});

test("a running agent that cannot be dialed is reported, and its server's port is tested at once", async () => {
  const { closed, undialed, run } = standby();
  await run(7);
  closed.add(3);
  undialed.add(3);
  assert.deepEqual(await run(1), ["login c"]);
  assert.deepEqual(await run(6), ["login c", "link c"]);
});

test("a silent agent is reported only if another node hears it", async () => {
  const { reachability, reported, undialed, run } = standby();
  await run(1);
  reported.delete(3);
  undialed.add(3);
  assert.deepEqual(await run(8), ["link c"]);
  assert.deepEqual(reachability.gossip().unheard, [3]);
  reported.set(1, { ...reported.get(1), unheard: [3] });
  assert.deepEqual(await run(1), []);
});

test("a standby without WAL says after the timeout which servers it reaches, until WAL arrives", async () => {
  const { reachability, token, reported, closed, run } = standby();
  await run(7);
  closed.add(1);
  reported.set(2, { state: "in recovery", receiveLsn: "0/100" });
  await run(15);
  assert.equal(reachability.gossip().stalled, undefined);
  await run(1);
  assert.deepEqual(reachability.gossip().stalled, { token, reaches: [3] });
  reported.set(2, { state: "in recovery", receiveLsn: "0/200" });
  await run(1);
  assert.equal(reachability.gossip().stalled, undefined);
});

/** Primary a, whose standbys fail to connect to its server, and also to its agent if `areLinksDown`. */
function cutOffPrimary(failoverDelayMs?: number) {
  const primary = node(1, failoverDelayMs);
  const { token, reported } = primary;
  const cutOff = (areLinksDown = false) => {
    const login = { ...warning("login", "a", "", ""), blocks: ["connection"], peer: 1 };
    const readiness = { findings: [login, ...(areLinksDown ? [warning("link", "a", "", "")] : [])], hbaRevision: 0 };
    for (const id of [2, 3])
      reported.set(id, { state: "in recovery", token, readiness, stalled: { token, reaches: [5 - id] } });
  };
  return { ...primary, cutOff };
}

test("a primary says that it is unreachable once the standbys and it have failed to connect for 5 s", async () => {
  const { reachability, token, closed, reported, cutOff, run } = cutOffPrimary();
  await run(7);
  closed.add(1).add(3);
  cutOff();
  await run(5);
  assert.deepEqual(reachability.gossip(), { unheard: [], doubtsAddress: true });
  await run(3);
  assert.deepEqual(reachability.gossip().unreachable, { token, reaches: [2] });
  reported.set(2, { state: "streaming", token });
  await run(1);
  assert.deepEqual(reachability.gossip(), { unheard: [] });
});

test("a lost address counts no sooner than a long failover delay, and a doubt ends even without a failover", async () => {
  const { reachability, closed, cutOff, run } = cutOffPrimary(60_000);
  await run(7);
  closed.add(1);
  cutOff();
  await run(44);
  assert.equal(reachability.gossip().unreachable, undefined);
  await run(10);
  assert.notEqual(reachability.gossip().unreachable, undefined);
  await run(40);
  assert.equal(reachability.gossip().doubtsAddress, undefined);
});

for (const [what, isBehindNat] of [
  ["answers", false],
  ["has never answered, as behind NAT", true],
] as const) {
  test(`a primary whose own port ${what} is unreachable only if nobody can dial its agent either`, async () => {
    const { reachability, closed, cutOff, run } = cutOffPrimary();
    if (isBehindNat) closed.add(1);
    await run(7);
    cutOff();
    await run(20);
    assert.deepEqual(reachability.gossip(), { unheard: [] });
    cutOff(true);
    await run(7);
    assert.deepEqual(reachability.gossip().unreachable?.reaches, [2, 3]);
  });
}

test("the port probe tells an open port from a closed one, and leaves other addresses to the login", async () => {
  const server = createServer((socket) => socket.resume()).listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  assert.equal(await whyNoConnection(`host=127.0.0.1 port=${port}`, 60_000), null);
  await once(server.close(), "close");
  assert.match(String(await whyNoConnection(`host=127.0.0.1 port=${port}`, 60_000)), /connection refused at/);
  for (const dsn of ["host=/tmp", "host=127.0.0.1,127.0.0.1", "service=x host=127.0.0.1", "user=x"]) {
    assert.equal(await whyNoConnection(`${dsn} port=${port}`, 60_000), null, dsn);
  }
});

test("a host counts as refusing connections only if neither its server nor its agent listens", async (t) => {
  const listen = async () => {
    const server = createServer((socket) => socket.resume()).listen(0, "127.0.0.1");
    await once(server, "listening");
    return { server, port: (server.address() as AddressInfo).port };
  };
  const [open, closed] = [await listen(), await listen()];
  t.after(() => open.server.close());
  await once(closed.server.close(), "close");
  const refuses = (server: number, agent: number, host = "127.0.0.1") =>
    refusesConnections({ dsn: `host=${host} port=${server}`, address: `127.0.0.1:${agent}` }, 60_000);
  assert.equal(await refuses(closed.port, closed.port), true);
  assert.equal(await refuses(open.port, closed.port), false);
  assert.equal(await refuses(closed.port, open.port), false);
  assert.equal(await refuses(closed.port, closed.port, "/tmp"), false, "the server cannot be tested");
});
