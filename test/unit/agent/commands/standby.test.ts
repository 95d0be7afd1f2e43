import assert from "node:assert/strict";
import { describe, test } from "node:test";
import type { CommandName } from "../../../../src/agent/api/table.js";
import { moveStandbyLeader, type RoleChange } from "../../../../src/agent/commands/standby.js";
import type { Args } from "../../../../src/agent/requests/context.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import { mayDiscard } from "../../../../src/control/standby-cluster/consent.js";
import {
  type ClusterRole,
  NoAnswerError,
  type RemoteServer,
} from "../../../../src/control/standby-cluster/upstream.js";
import type { Outcome } from "../../../../src/control/state/entries.js";
import { refusal } from "../../../../src/control/state/outcome.js";
import { noSlots } from "../../../../src/control/state/retention.js";
import { restartBlocker } from "../../../../src/control/values/findings.js";
import { LoginError } from "../../../../src/postgres/client/login-error.js";
import type { ServerObservation } from "../../../../src/postgres/observation.js";
import { serverName } from "../../../../src/postgres/standby-cluster/remote.js";
import type { UpstreamAccess } from "../../../../src/postgres/standby-cluster/types.js";
import { type Cluster, newCluster, steadyCluster } from "../../control/fixtures.js";
import {
  current,
  foreign,
  heard,
  history,
  promoted,
  server,
  standbyCluster,
  tagNofailover,
  upstream,
} from "../../control/standby-cluster/builders.js";
import { type ContextFacts, demotedCluster, fakeContext, released, runCommand, switchingOver } from "./fake-context.js";

interface Facts extends ContextFacts {
  readonly cluster?: () => Cluster;
  readonly args?: Args;
  /** The servers of the upstream that answer. */
  readonly servers?: readonly RemoteServer[];
  /** The gossip of a, b and c, or null for a silent node. */
  readonly gossip?: ReadonlyArray<Partial<Gossip> | null>;
  readonly observed?: Partial<ServerObservation>;
  readonly access?: Partial<UpstreamAccess>;
  readonly isWitness?: boolean;
  readonly hasSecret?: boolean;
}

/** Node a. Unless the facts differ, it leads a standby cluster whose nodes are all at 0/400 on timeline 4. */
function agent(facts: Facts) {
  const { cluster: build = standbyCluster, args = {}, servers = [], gossip = [{}, {}, {}], ...rest } = facts;
  const { observed, access, isWitness = false, hasSecret = true, ...contextFacts } = rest;
  const cluster = build();
  const fake = fakeContext(cluster, contextFacts);
  fake.clock.nowMs = 10_000;
  const slots = new Set<string>();
  const contacted: string[] = [];
  const ask = async (dsn: string) => {
    contacted.push(dsn);
    return servers.find(({ name }) => name === serverName(dsn)) ?? Promise.reject(new Error("connection refused"));
  };
  const upstreamAccess = {
    inspect: ask,
    askRole: ask,
    keepSlot: async (dsn, name) => slots.size < slots.add(`${name} on ${dsn}`).size,
    dropSlot: async (dsn, name) => void slots.delete(`${name} on ${dsn}`),
    localHistory: async (timeline = 4) => history(timeline, "0/400"),
    hasSameWal: async () => true,
    ...access,
  } as UpstreamAccess;
  const position = { timeline: 4, replayLsn: "0/400" };
  const seen = { reachable: true, ...position, markerToken: foreign, ...observed } as ServerObservation;
  const node = {
    gossip: heard(...gossip.map((reported) => reported && { ...position, ...reported })),
    network: { isAuthenticated: () => hasSecret },
    server: { observe: async () => ({ ...seen }), ...(!isWitness && { upstreamAccess }) },
  };
  return {
    ...fake,
    cluster,
    slots,
    contacted,
    seen,
    run: (command: string) => runCommand(fake.context, command as CommandName, args, node) as Promise<RoleChange>,
    moveLeader: () => moveStandbyLeader(node, fake.context, args),
  };
}

type Refusals = ReadonlyArray<readonly [when: string, facts: Facts, code: string, message?: RegExp]>;

/** A standby that belongs to cluster "other". */
function remote(role: Partial<ClusterRole> = {}, host = "up"): RemoteServer {
  const cluster: ClusterRole = { clusterId: "other", role: "standby", standbyLeader: null, handedOver: null, ...role };
  return server({ name: `${host}:5432`, inRecovery: true, isWritable: false, cluster });
}

describe("demote-cluster", () => {
  const dsn = "host=up,up2";
  const standbyLeader = { name: "up", timeline: 2, lsn: "0/300", streaming: true };
  const downstream = remote({ standbyLeader });
  const demoting = (facts: Facts = {}) =>
    agent({ cluster: steadyCluster, servers: [downstream], ...facts, args: { upstream: dsn, ...facts.args } });
  const newUpstream = { dsn, slot: "standby_cluster", restoreCommand: null };

  test("offers the primary role to the standby cluster that streams from this primary", async () => {
    const { run, cluster, submitted } = demoting({ servers: [remote({}, "up2"), downstream], args: { force: true } });
    const from = current(cluster);
    const change = await run("demoteCluster");
    assert.deepEqual(change, { from, lossless: true, lostBytes: 0, node: "a", lsn: null, warnings: [] });
    const drain = { timeoutMs: null, force: true };
    assert.deepEqual(submitted, [{ type: "demoteCluster", from, upstream: newUpstream, successor: "other", drain }]);
  });

  test("with accepted data loss, follows an existing primary at once, even without a healthy one of its own", async () => {
    const args = { allow_data_loss: true };
    const { run, cluster } = demoting({ servers: [server()], args, primaryHealthy: async () => false });
    const { lossless, lostBytes } = await run("demoteCluster");
    assert.deepEqual([lossless, lostBytes], [false, null]);
    assert.deepEqual(cluster.state.standby?.upstream, newUpstream);
  });

  test("discards nothing while a planned demotion is possible, even if data loss is accepted", async () => {
    const { run, cluster } = demoting({ args: { allow_data_loss: true } });
    assert.equal((await run("demoteCluster")).lossless, true);
    assert.equal(cluster.state.standby, undefined);
    assert.equal(cluster.state.handover?.demotion?.successor, "other");
  });

  test("a dry run names the logical slots to be dropped and the unusable servers, and submits nothing", async () => {
    const { run, cluster, submitted } = demoting({ args: { dry_run: true } });
    const physical = { name: "backup", restartLsn: "0/200", catalogXmin: 0, token: "1.5" };
    const logical = { database: 5, plugin: "pgoutput", confirmedLsn: "0/200", snapshot: "" };
    const record = { ...noSlots, version: 1, slots: [physical, { ...physical, name: "feed", logical }] };
    cluster.apply({ type: "recordSlots", token: current(cluster), record, text: "" });
    assert.deepEqual((await run("demoteCluster")).warnings, [
      "these logical replication slots will be dropped: feed",
      "could not use the server at up2:5432: connection refused",
    ]);
    assert.deepEqual(submitted, []);
  });

  test("accepts the token that its dry run returned", async () => {
    const { from } = await demoting({ args: { dry_run: true } }).run("demoteCluster");
    const { run, submitted } = demoting({ args: { from } });
    await run("demoteCluster");
    assert.equal(submitted.length, 1);
  });

  const following = (change: object) => ({ servers: [remote({ standbyLeader: { ...standbyLeader, ...change } })] });
  const archiveOnly = { upstream: null, restore_command: "cp /wal/%f %p" };
  const typo = restartBlocker("configuration", "work_men", "a typo", "Fix it.");
  const refusals: Refusals = [
    ["before the first primary", { cluster: newCluster }, "no-primary", /not started/],
    ["in a standby cluster", { cluster: standbyCluster }, "standby-cluster"],
    ["if the token has changed since the dry run", { args: { from: foreign } }, "stale-token"],
    ["without a cluster secret", { hasSecret: false }, "not-authenticated"],
    ["on a witness", { isWitness: true }, "no-server"],
    ["if the upstream is not a string", { args: { upstream: 5 } }, "bad-upstream", /must be a string/],
    ["if the upstream has a password", { args: { upstream: "host=up password=x" } }, "bad-upstream", /password/],
    ["if the upstream is only an archive", { args: archiveOnly }, "bad-upstream", /requires --upstream/],
    ["if no server answers", { servers: [] }, "unreachable", /up:5432: connection refused/],
    [
      "if one server holds another database",
      { servers: [downstream, { ...remote({}, "up2"), systemIdentifier: "8" }] },
      "bad-upstream",
      /cannot follow up2:5432/,
    ],
    ["if the upstream has a primary", { servers: [server()] }, "data-loss"],
    ["during a switchover", { cluster: switchingOver }, "in-progress"],
    ["without a healthy primary", { primaryHealthy: async () => false }, "no-primary", /no healthy primary/],
    [
      "if the standbys do not run pg_replica",
      { servers: [{ ...downstream, cluster: null }] },
      "bad-upstream",
      /neither/,
    ],
    [
      "if one server reports a primary cluster",
      { servers: [downstream, remote({ role: "primary" }, "up2")] },
      "bad-upstream",
    ],
    [
      "if the servers belong to two clusters",
      { servers: [downstream, remote({ clusterId: "third" }, "up2")] },
      "bad-upstream",
    ],
    ["if the other cluster has no standby leader", { servers: [remote()] }, "not-ready", /not streaming/],
    ["if the other cluster does not stream", following({ streaming: false }), "not-ready", /not streaming/],
    ["if the other cluster streams on another timeline", following({ timeline: 1 }), "not-ready", /not streaming/],
    [
      "if the other cluster could not be promoted",
      { servers: [remote({ standbyLeader, whyNotPromotable: "no majority" })] },
      "not-ready",
      /could not be promoted: no majority/,
    ],
    ["if the primary would not start again", { checkReadiness: async () => [typo] }, "not-ready", /a typo/],
  ];
  for (const [when, facts, code, message = /./] of refusals) {
    test(`is refused ${when}`, async () => {
      const { run, submitted } = demoting(facts);
      await assert.rejects(run("demoteCluster"), { code, message });
      assert.deepEqual(submitted, []);
    });
  }
});

describe("set-upstream", () => {
  const servers = ["up:5432", "up2:5432"].map((name) => server({ name, history: history(4, "0/900") }));
  const restoreCommand = "cp /wal/%f %p";

  test("replaces both the connection string and the restore command, and keeps the slot name", async () => {
    const first = agent({ args: { restore_command: restoreCommand } });
    await first.run("setUpstream");
    assert.deepEqual(first.cluster.state.standby?.upstream, { dsn: null, slot: upstream.slot, restoreCommand });

    const { run, cluster } = agent({ cluster: () => first.cluster, servers, args: { upstream: "host=up2" } });
    const { lossless, warnings } = await run("setUpstream");
    assert.deepEqual(cluster.state.standby?.upstream, { ...upstream, dsn: "host=up2" });
    assert.deepEqual([lossless, warnings], [true, []], "an archive has no slot to leave behind");
  });

  test("requires TLS of the upstream if the nodes do of each other, unless the string declines it", async () => {
    const cluster = () => {
      const built = standbyCluster();
      const members = built.state.members.map((member) => ({ ...member, dsn: `${member.dsn} sslmode=require` }));
      return Object.assign(built, { state: { ...built.state, members } });
    };
    for (const [given, stored] of [
      ["host=up", "host=up sslmode=require"],
      ["host=up sslmode=disable", "host=up sslmode=disable"],
    ]) {
      const following = agent({ cluster, servers, args: { upstream: given } });
      await following.run("setUpstream");
      assert.equal(following.cluster.state.standby?.upstream.dsn, stored);
    }
    const access = { inspect: () => Promise.reject(new Error("server does not support SSL, but SSL was required")) };
    const refused = agent({ cluster, access, args: { upstream: "host=up" } }).run("setUpstream");
    await assert.rejects(refused, { code: "unreachable", hint: /sslmode=disable/ });
  });

  test("warns of the old slot if the servers or the slot name change", async () => {
    const warningsOf = async (args: Args) => (await agent({ servers, args }).run("setUpstream")).warnings;
    const left = ['drop replication slot "standby" on any server that this cluster no longer follows'];
    assert.deepEqual(await warningsOf({ upstream: "host=up", restore_command: restoreCommand }), []);
    assert.deepEqual(await warningsOf({ upstream: "host=up2" }), left);
    assert.deepEqual(await warningsOf({ upstream: "host=up", slot: "west" }), left);
  });

  test("names the commits that the upstream lacks", async () => {
    const restored = [server({ history: history(5, "0/900", [4, "0/300"]) })];
    const { lossless, warnings } = await agent({ servers: restored, args: { upstream: "host=up" } }).run("setUpstream");
    assert.equal(lossless, false);
    assert.match(warnings.join(), /discards the commits between 0\/300 and 0\/400/);
  });

  test("is needed before a demoted cluster gives up WAL for an upstream that lacks its last commits", async () => {
    const { run, cluster } = agent({ cluster: demotedCluster, servers, args: { upstream: "host=up" } });
    const standby = () => cluster.state.standby ?? assert.fail();
    const { timeline, lsn } = standby().handedOver ?? assert.fail();
    const upstreams = [lsn, "0/1"].map((fork) => ({ history: history(timeline + 1, "0/900", [timeline, fork]) }));
    const accepted = () =>
      upstreams.map((source) => mayDiscard(standby(), null, { own: { timeline, lsn }, shared: null }, source));
    assert.deepEqual(accepted(), [true, false]);
    await run("setUpstream");
    assert.deepEqual(accepted(), [true, true]);
  });

  test("does not demote a primary cluster", async () => {
    const { run, submitted } = agent({ cluster: steadyCluster, servers, args: { upstream: "host=up" } });
    await assert.rejects(run("setUpstream"), { code: "not-standby-cluster" });
    assert.deepEqual(submitted, []);
  });
});

describe("promote-cluster", () => {
  const handedOver = { to: "cluster", slot: "east", token: foreign, timeline: 4, lsn: "0/400" };
  const stoppedAt = (lsn: string) => [remote({ handedOver: { ...handedOver, lsn }, isConfirmed: true })];
  const promoting = (facts: Facts = {}) => agent({ servers: stoppedAt("0/400"), ...facts });
  const force = { allow_data_loss: true };
  const slot = "east on host=a";

  for (const [name, args] of [
    ["after a handover, promotes the node without loss", {}],
    ["after a handover, loses nothing even if data loss is accepted", force],
  ] as const) {
    test(name, async () => {
      const { run, cluster, submitted } = promoting({ args });
      const from = current(cluster);
      const change = await run("promoteCluster");
      assert.deepEqual(change, { from, lossless: true, lostBytes: 0, node: "a", lsn: "0/400", warnings: [] });
      const text = "Node a is promoted because cluster other has handed over at 0/400.";
      assert.deepEqual(submitted, [
        {
          type: "promoteCluster",
          from,
          node: 1,
          marker: foreign,
          timeline: 4,
          lsn: "0/400",
          planned: true,
          text,
          fact: { kind: "plannedSwap" },
        },
      ]);
    });
  }

  test("after the upstream's demotion, reports the server's position even if the node's gossip is behind it", async () => {
    const { run } = promoting({ gossip: [{ replayLsn: "0/300" }, null, null] });
    const { lsn, lostBytes } = await run("promoteCluster");
    assert.deepEqual([lsn, lostBytes], ["0/400", 0]);
  });

  test("creates the demoted cluster's slot before the promotion", async () => {
    const node = promoting({
      submit: async (command) => {
        assert.deepEqual([...node.slots], [slot]);
        return node.cluster.try(command);
      },
    });
    await node.run("promoteCluster");
    assert.deepEqual([...node.slots], [slot]);
  });

  test("drops the slot after a refusal, but keeps it if the promotion may still take place", async () => {
    for (const [code, expected] of [
      ["no-leader", []],
      ["stale-token", []],
      ["timeout", [slot]],
      ["lost", [slot]],
    ] as const) {
      const { run, slots } = promoting({ submit: async () => ({ ok: false, code, message: "" }) });
      await assert.rejects(run("promoteCluster"), { code });
      assert.deepEqual([...slots], expected, code);
    }
    const { run, slots } = promoting({ submit: () => Promise.reject(new Error("unexpected")) });
    await assert.rejects(run("promoteCluster"), /unexpected/);
    assert.deepEqual([...slots], [slot]);
  });

  test("keeps the slot if a duplicate of the request has promoted the node first", async () => {
    const { run, cluster, slots } = promoting();
    await Promise.all([run("promoteCluster"), assert.rejects(run("promoteCluster"), { code: "stale-token" })]);
    assert.deepEqual(cluster.state.phase, { kind: "promoted", holder: 1 });
    assert.deepEqual([...slots], [slot]);
  });

  const twoRequests: ReadonlyArray<readonly [string, Outcome, Outcome]> = [
    ["a duplicate is refused before this node has applied the promotion", { ok: true }, refusal("stale-token", "")],
    [
      "a duplicate is refused while the first request may still commit",
      refusal("timeout", ""),
      refusal("no-leader", ""),
    ],
    ["the request that created it is refused, and a concurrent one is not", refusal("no-leader", ""), { ok: true }],
  ];
  for (const [when, ...outcomes] of twoRequests) {
    test(`keeps the slot if ${when}`, async () => {
      const { run, slots, submitted } = promoting({ submit: async () => outcomes.shift() as Outcome });
      await Promise.allSettled([run("promoteCluster"), run("promoteCluster")]);
      assert.deepEqual([submitted.length, [...slots]], [2, [slot]]);
    });
  }

  test("a dry run creates no slot and submits nothing", async () => {
    const { run, slots, submitted } = promoting({ args: { dry_run: true } });
    assert.equal((await run("promoteCluster")).lossless, true);
    assert.deepEqual([[...slots], submitted], [[], []]);
  });

  test("with accepted data loss, promotes without a demotion and warns that the upstream is not fenced", async () => {
    const { run, cluster, slots } = promoting({ servers: [], args: force });
    const { lossless, warnings } = await run("promoteCluster");
    assert.deepEqual(cluster.state.phase, { kind: "promoted", holder: 1 });
    assert.deepEqual([lossless, cluster.state.origin?.planned, [...slots]], [false, false, []]);
    assert.match(warnings.join("\n"), /after 0\/400 are lost\n.*keep clients away.*\nany subscriptions are disabled/);
  });

  const rejecting = (error: Error) => ({ access: { askRole: () => Promise.reject(error) } });
  for (const [when, facts, message] of [
    [
      "rejects the login",
      rejecting(new LoginError("wrong-password", "bad password", "28P01")),
      /up:5432: bad password/,
    ],
    ["hangs after the login", rejecting(new NoAnswerError("timeout")), /up:5432: timeout/],
    ["is starting up", rejecting(new LoginError("unreachable", "starting up", "57P03")), /up:5432: starting up/],
    [
      "has a majority",
      { servers: [remote({ role: "primary", hasMajority: true })] },
      /up:5432: a standby in a primary/,
    ],
  ] as const) {
    test(`needs --force if the upstream ${when}, and shows its answer`, async () => {
      const run = (args: Args) => promoting({ ...facts, args }).run("promoteCluster");
      await assert.rejects(run(force), { code: "upstream-writable", message });
      assert.match((await run({ ...force, force: true })).warnings.join(), message);
    });
  }

  test("a connected receiver prevents a forced promotion only while WAL arrives", async () => {
    const outcomeAt = async (receiveLsn: string) => {
      const observed = { receiver: { status: "streaming", latestEndLsn: null }, receiveLsn: "0/400" };
      const { run, clock, seen } = promoting({ servers: [], args: force, observed, gossip: [{ state: "streaming" }] });
      const outcome = run("promoteCluster").then(() => "promoted", String);
      await clock.advance(0);
      Object.assign(seen, { receiveLsn });
      await clock.advance(1000);
      return outcome;
    };
    assert.match(await outcomeAt("0/500"), /WAL is still arriving.*up:5432: connection refused/);
    assert.equal(await outcomeAt("0/400"), "promoted");
  });

  test("a surviving minority of the upstream does not prevent a forced promotion", async () => {
    const { run } = promoting({ servers: [remote({ role: "primary", hasMajority: false })], args: force });
    assert.match((await run("promoteCluster")).warnings.join(), /without a majority/);
  });

  const leaderSays = (reported: Partial<Gossip>) => ({ gossip: [reported, {}, {}] });
  const losses: ReadonlyArray<readonly [when: string, facts: Facts, lsn: string, lostBytes: number | null]> = [
    ["as unknown if the upstream never reported a position", {}, "0/400", null],
    ["from the upstream's last reported position", leaderSays({ upstreamLsn: "0/700" }), "0/400", 0x300],
    ["from the end of the received WAL", leaderSays({ upstreamLsn: "0/700", receiveLsn: "0/600" }), "0/600", 0x100],
    ["as unknown if the node is past that position", leaderSays({ upstreamLsn: "0/300" }), "0/400", null],
    [
      "from an unfinished demotion",
      { ...leaderSays({ upstreamLsn: "0/700" }), servers: stoppedAt("0/900") },
      "0/400",
      0x500,
    ],
    [
      "from the cluster's own offer when a demotion is taken back",
      {
        cluster: demotedCluster,
        gossip: [{ timeline: 2, replayLsn: "0/300" }],
        observed: { timeline: 2, replayLsn: "0/300" },
      },
      "0/300",
      0x100,
    ],
  ];
  for (const [when, facts, lsn, lostBytes] of losses) {
    test(`measures the loss ${when}`, async () => {
      const change = await promoting({ servers: [], args: force, ...facts }).run("promoteCluster");
      assert.deepEqual([change.lsn, change.lostBytes], [lsn, lostBytes]);
    });
  }

  const twoHistories = [{ timeline: 5 }, {}, {}];
  const refusals: Refusals = [
    ["in a primary cluster", { cluster: steadyCluster }, "not-standby-cluster"],
    ["if the token has changed since the dry run", { args: { from: foreign } }, "stale-token"],
    ["while the upstream has a primary", { servers: [server()] }, "upstream-writable"],
    [
      "while the upstream has a primary, even if data loss is accepted",
      { servers: [server()], args: force },
      "upstream-writable",
    ],
    ["without a handover", { servers: [remote()] }, "not-fenced"],
    ["if the upstream is unreachable", { servers: [] }, "not-fenced", /up:5432: connection refused/],
    ["until the last WAL is replayed", { servers: stoppedAt("0/900") }, "replaying"],
    [
      "while the upstream's agent is silent",
      { servers: [{ ...remote(), cluster: null, isAgentSilent: true }] },
      "upstream-silent",
    ],
    ["if the server rejects connections", { observed: { reachable: false, rejecting: true } }, "no-server"],
    [
      "if the server is not in recovery",
      { observed: { inRecovery: false, replayLsn: null }, args: force },
      "no-server",
    ],
    ["if no node is running", { gossip: [] }, "no-candidate", /is running/],
    [
      "for a node that is tagged nofailover",
      { cluster: () => tagNofailover(standbyCluster(), 2), args: { target: "b" } },
      "not-electable",
    ],
    [
      "if data loss is accepted, but the nodes' histories differ and none is named",
      { servers: [], gossip: twoHistories, args: force },
      "no-candidate",
      /a is at 0\/400 on timeline 5, b is at 0\/400 on timeline 4/,
    ],
    ["without a handover, whatever the nodes' histories", { servers: [remote()], gossip: twoHistories }, "not-fenced"],
    [
      "if the slot cannot be created",
      { access: { keepSlot: () => Promise.reject(new Error("all slots are in use")) } },
      "not-ready",
      /in use/,
    ],
  ];
  for (const [when, facts, code, message = /./] of refusals) {
    test(`is refused ${when}`, async () => {
      const { run, submitted, asked, slots } = promoting(facts);
      await assert.rejects(run("promoteCluster"), { code, message });
      assert.deepEqual([submitted, asked, [...slots]], [[], [], []]);
    });
  }

  const choices: ReadonlyArray<readonly [whom: string, facts: Facts, name: string, asksUpstream: boolean]> = [
    ["the named node", { gossip: twoHistories, args: { ...force, target: "c" } }, "c", false],
    [
      "the node with the most WAL, without asking the upstream",
      { gossip: [null, { replayLsn: "0/300" }, {}] },
      "c",
      false,
    ],
    ["a node on the handover's timeline if the histories differ", { gossip: twoHistories }, "b", true],
  ];
  for (const [whom, facts, name, asksUpstream] of choices) {
    test(`is forwarded to ${whom}`, async () => {
      const { run, asked, submitted, contacted } = promoting(facts);
      assert.equal(await run("promoteCluster"), `the answer of ${name}`);
      assert.deepEqual(asked, [[name, "promoteCluster", { ...facts.args, target: name }]]);
      assert.deepEqual([submitted, contacted.length > 0], [[], asksUpstream]);
    });
  }
});

describe("a switchover in a standby cluster", () => {
  const gossip = [{}, { replayLsn: "0/200" }, { replayLsn: "0/300" }];
  function leaderless(): Cluster {
    const cluster = steadyCluster();
    cluster.apply({ type: "setUpstream", from: cluster.first, upstream, discardsHistory: true, text: "" });
    return cluster;
  }

  const choices: ReadonlyArray<readonly [what: string, facts: Facts, leader: number]> = [
    ["makes the most advanced other node the standby leader", {}, 3],
    ["makes the named node the standby leader", { args: { target: "b" } }, 2],
    ["considers every node if there is no standby leader", { cluster: leaderless }, 1],
    ["changes nothing in a dry run", { args: { dry_run: true } }, 1],
  ];
  for (const [what, facts, leader] of choices) {
    test(what, async () => {
      const { moveLeader, cluster } = agent({ gossip, ...facts });
      await moveLeader();
      assert.equal(cluster.state.standby?.leader, leader);
    });
  }

  const refusals: Refusals = [
    ["if it names another standby leader", { args: { from: "c", target: "b" } }, "other-primary"],
    ["for the standby leader itself", { args: { target: "a" } }, "is-primary"],
    [
      "for a node that is down",
      { gossip: [{}, null, {}], args: { target: "b" } },
      "no-candidate",
      /node "b" is not running/,
    ],
    ["if no other node is running", { gossip: [{}] }, "no-candidate", /no other node is running/],
  ];
  for (const [when, facts, code, message = /./] of refusals) {
    test(`is refused ${when}`, async () => {
      const { moveLeader, submitted } = agent(facts);
      await assert.rejects(moveLeader(), { code, message });
      assert.deepEqual(submitted, []);
    });
  }
});

describe("binding a demotion's offer to its successor's token", () => {
  const standbyLeader = { name: "up", timeline: 2, lsn: "0/300", streaming: true };
  const [older, newer] = [foreign, { ...foreign, index: 12 }];
  const servers = [remote({ standbyLeader, token: older }), remote({ token: newer }, "up2")];
  const args = { upstream: "host=up,up2" };
  function demotedAgain(): Cluster {
    const cluster = promoted(false);
    cluster.apply({ type: "setUpstream", from: current(cluster), upstream, discardsHistory: true, text: "" });
    return cluster;
  }

  test("demote-cluster records the newest token that the other cluster reports", async () => {
    const { run, cluster } = agent({ cluster: steadyCluster, servers, args });
    assert.deepEqual((await run("demoteCluster")).warnings, []);
    assert.deepEqual(released(cluster).state.standby?.handedOver?.successorToken, newer);
  });

  test("set-upstream keeps the token with which the cluster was demoted, however often it runs", async () => {
    const { run, cluster } = agent({ cluster: demotedAgain, servers, args });
    const began = current(cluster);
    for (const _ of [1, 2]) await run("setUpstream");
    assert.deepEqual(cluster.state.standby?.began, began);
  });
});
