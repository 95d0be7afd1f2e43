import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { LoginError } from "../../../../src/postgres/client/login-error.js";
import type { ServerObservation } from "../../../../src/postgres/observation.js";
import { unreachable } from "../../../../src/postgres/observe/observe.js";
import { memberName, memberSlotName } from "../../../../src/postgres/replication/slots.js";
import type { Cluster } from "../../control/fixtures.js";
import { current, tagNofailover } from "../../control/standby-cluster/builders.js";
import {
  afterPromotion,
  appoint,
  archiveOnly,
  demoted,
  fenced,
  following,
  forkedEarlier,
  forkedLater,
  local,
  longer,
  primary,
  restoreCommand,
  type Servers,
  shorter,
  standby,
  streamOnly,
  withArchive,
} from "../standby-cluster/fake-upstream.js";
import { streaming, TrackedNode } from "../standby-cluster/tracked-node.js";
import { failWith, hang } from "./scripted-node.js";

type Seen = Partial<ServerObservation>;

const leader = (servers: Servers = { e1: primary(longer) }, upstream = streamOnly) =>
  new TrackedNode(following(upstream), 1, servers);
const followingNode = (servers: Servers = { a: standby(longer) }, upstream = streamOnly) =>
  new TrackedNode(following(upstream), 2, servers);

const idle: Seen = { receiver: null, replayDone: true };
const replaying: Seen = { receiver: null, replayDone: false };
const receiver = (status: string): Seen => ({ receiver: { status, latestEndLsn: null }, replayDone: false });
const down = unreachable("connection refused");
const rejecting: Seen = { ...unreachable("the database system is starting up", "57P03"), primaryConninfo: "" };
const inconsistent: Seen = { ...rejecting, replayDone: true };
const rejectingAtEnd: Seen = { ...inconsistent, inRecovery: true, timeline: 2, replayLsn: "0/200" };

describe("before a comparison", () => {
  const cases: Array<[string, Seen, string[]]> = [
    ["a server that has replayed its WAL is disconnected", idle, ["pledge"]],
    ["a server that has no source may finish its replay first", replaying, []],
    ["a server that streams is disconnected at once", { ...streaming, primaryConninfo: "host=c" }, ["pledge"]],
    ["a server that reads an archive is disconnected at once", { ...replaying, readsArchive: true }, ["pledge"]],
    [
      "a server that rejects connections loses its source",
      { ...rejecting, primaryConninfo: "host=c" },
      ["clear upstream"],
    ],
  ];
  for (const [name, seen, steps] of cases) {
    test(name, async () => {
      const node = followingNode();
      await node.pass(seen);
      assert.deepEqual(node.steps, steps);
    });
  }

  test("replay that is held up is given 3 s", async () => {
    const node = followingNode();
    await node.run(2750, { ...replaying, replayPaused: true });
    assert.deepEqual(node.steps, []);
    await node.run(250);
    assert.deepEqual(node.steps, ["pledge"]);
  });

  test("a server that rejects connections is compared only once its replay has ended", async () => {
    const node = followingNode({ a: standby(forkedEarlier), e1: primary(forkedEarlier) });
    await node.run(4000, rejecting);
    assert.deepEqual(node.upstream.asked, []);
    await node.compare(rejectingAtEnd);
    assert.deepEqual(node.steps, ["rewind"]);
  });

  test("nothing is done to a server that has not been observed, or is down", async () => {
    const node = followingNode();
    await node.tracker.step(node.action);
    await node.pass();
    await node.pass();
    await node.compare(down);
    assert.deepEqual(node.steps, ["pledge"]);
  });
});

describe("following a source", () => {
  test("a node records the token, and then streams from the leader through its own slot", async () => {
    const node = followingNode({ a: standby(forkedLater) }, withArchive);
    await node.compare();
    const token = current(node.cluster);
    assert.deepEqual(node.steps, ["pledge", "record", "attach"]);
    assert.deepEqual(node.record.pointedAt, token);
    const names = { applicationName: memberName(2), slotName: memberSlotName(2, token) };
    const forks = [{ from: 2, to: 3, lsn: "0/300" }];
    assert.deepEqual(node.upstream.attached, [
      { dsn: "host=a", ...names, needsPrimary: false, restoreCommand: null, forks },
    ]);
    assert.deepEqual(node.tracker.status, { source: "a", upstreamLsn: undefined, diverged: false });
  });

  test("the leader proposes the upstream's timeline before it streams, and accepts only a primary", async () => {
    const node = leader({ e1: primary(longer) }, withArchive);
    await node.compare();
    assert.deepEqual(node.steps, ["pledge", "upstreamTimeline", "record", "attach"]);
    assert.equal(node.cluster.state.standby?.timeline, 2);
    assert.deepEqual(node.upstream.attached, [
      { dsn: "host=e1", applicationName: "west", slotName: "", needsPrimary: true, restoreCommand, forks: [] },
    ]);
  });

  test("the leader reconnects without a proposal once the timeline is known", async () => {
    const node = await leader().attached();
    node.tracker.reset();
    await node.compare();
    assert.deepEqual(node.steps, ["pledge", "record", "attach"]);
  });

  test("a demoted upstream supplies WAL from a standby, and gets no slot or recorded timeline", async () => {
    const node = await leader({ e1: demoted(longer) }).attached();
    assert.equal(node.upstream.attached[0]?.needsPrimary, false);
    assert.deepEqual([node.submitted, node.upstream.slots], [[], []]);
  });

  test("a copy that is not consistent yet follows its source to get more WAL", async () => {
    const node = followingNode({ a: standby(forkedLater) });
    await node.compare(inconsistent);
    assert.deepEqual(node.steps, ["record", "attach"]);
    assert.deepEqual(node.upstream.attached[0]?.forks, []);
  });

  test("a comparison that was made under an earlier token is not acted on", async () => {
    const node = followingNode({ a: standby(longer), c: standby(shorter) });
    await node.pass();
    await node.pass();
    appoint(node.cluster, 3);
    await node.compare();
    assert.deepEqual(node.steps, ["pledge", "pledge"]);
    assert.match(node.problem, /c has less WAL/);
  });

  test("a new token makes a streaming node compare its WAL again", async () => {
    const node = await followingNode().attached();
    appoint(node.cluster, 1);
    await node.compare();
    assert.deepEqual(node.steps, ["pledge", "record", "attach"]);
    assert.equal(node.upstream.attached[1]?.slotName, memberSlotName(2, current(node.cluster)));
    assert.deepEqual(node.log.lines, ["info: following a"]);
  });

  test("after the cluster's promotion, a delayed standby is compared only when it has replayed its WAL", async () => {
    const node = new TrackedNode(afterPromotion(), 2, { a: primary(forkedEarlier) });
    node.keepsDelay = true;
    await node.pass({ ...streaming, primaryConninfo: "host=c", replayDelayMs: 60_000, replayLsn: "0/180" });
    await node.run(10_000, replaying);
    assert.deepEqual(node.steps, ["pledge"]);
    await node.compare({ ...idle, replayLsn: "0/200" });
    assert.deepEqual(node.steps, ["pledge", "pledge", "rewind"]);
  });

  test("after the cluster's promotion, a node follows the primary as in any other cluster", async () => {
    const node = new TrackedNode(afterPromotion(), 2, { a: primary(forkedEarlier) });
    await node.compare({ replayLsn: "0/180" });
    assert.deepEqual(node.steps, ["pledge", "follow"]);
    assert.deepEqual(node.followed, [[current(node.cluster), "host=a"]]);
    assert.equal(node.tracker.status, null);
  });
});

describe("a node that cannot follow", () => {
  test("reports why, and tries again every second until it can", async () => {
    const node = followingNode({}, withArchive);
    await node.run(2500);
    assert.deepEqual(node.upstream.asked, ["a", "a", "a"]);
    assert.equal(node.problem, "could not compare WAL with a: connection refused");
    assert.deepEqual(node.log.lines, [`warning: ${node.problem}`]);
    assert.deepEqual([node.steps, node.cancellations], [["pledge"], []]);
    node.upstream.servers = { a: standby(longer) };
    await node.run(1250);
    assert.deepEqual(node.steps, ["pledge", "record", "attach"]);
    assert.equal(node.problem, "");
  });

  test("does not report a problem that it had under an earlier token", async () => {
    const node = followingNode({});
    await node.compare();
    appoint(node.cluster, 3);
    assert.equal(node.problem, "");
  });

  test("is not blocked by a source that hangs, and asks it only once", async (t) => {
    const node = followingNode();
    const inspect = t.mock.method(node.upstream, "inspect", hang);
    await node.run(3000);
    assert.equal(inspect.mock.callCount(), 1);
  });

  test("counts as diverged from when its history differs from the leader's until it follows", async () => {
    const node = followingNode({ a: standby(forkedEarlier) });
    await node.compare();
    assert.deepEqual(node.steps, ["pledge"]);
    assert.deepEqual(node.tracker.status, { source: null, upstreamLsn: undefined, diverged: true });
    node.upstream.servers = { a: standby(longer) };
    await node.run(1250);
    assert.equal(node.tracker.status?.diverged, false);
  });

  test("still counts as diverged when a later comparison fails", async () => {
    const node = followingNode({ a: standby(forkedEarlier) });
    await node.compare();
    node.upstream.servers = {};
    await node.run(1250);
    assert.match(node.problem, /could not compare WAL with a/);
    assert.equal(node.tracker.status?.diverged, true);
  });

  test("counts as diverged from the leader even if the comparison with the upstream fails", async (t) => {
    const node = followingNode({ a: standby(forkedEarlier), e1: primary(longer) });
    t.mock.method(node.upstream, "hasSameWal", async (_: unknown, { name }: { name: string }) =>
      name === "a" ? true : Promise.reject(new Error("timed out")),
    );
    await node.compare();
    assert.match(node.problem, /could not compare WAL with the upstream: timed out/);
    assert.equal(node.tracker.status?.diverged, true);
  });

  test("is rewound if it has diverged from the upstream", async () => {
    const node = leader({ e1: primary(forkedEarlier) }, withArchive);
    await node.compare();
    assert.deepEqual(node.steps, ["pledge", "rewind"]);
    assert.equal(node.tracker.status?.diverged, true);
  });
});

describe("a leader that has diverged from a demoted upstream", () => {
  const cases: Array<[string, (cluster: Cluster) => unknown, number]> = [
    ["loses its role to a node that can follow the upstream", () => undefined, 2],
    ["keeps its role while the cluster is paused", (cluster) => cluster.apply({ type: "pause", paused: true }), 1],
    ["keeps its role if that node is tagged nofailover", (cluster) => tagNofailover(cluster, 2), 1],
  ];
  for (const [name, prepare, expected] of cases) {
    test(name, async () => {
      const node = followingNode({ a: standby(forkedEarlier), e1: demoted(longer) });
      prepare(node.cluster);
      await node.compare();
      assert.equal(node.cluster.state.standby?.leader, expected);
      assert.equal(node.tracker.status?.diverged, false);
    });
  }
});

describe("when WAL stops arriving", () => {
  const connected = { primaryConninfo: "host=a" };
  const cases: Array<[string, Seen, string[]]> = [
    ["a server without a receiver is disconnected after 2 s", idle, ["pledge"]],
    ["so is one whose receiver cannot connect", receiver("starting"), ["pledge"]],
    ["a server that rejects connections is disconnected too", { ...inconsistent, ...connected }, ["clear upstream"]],
    ["a server that streams from an idle source stays connected", streaming, []],
    ["a server whose replay is paused stays connected", { ...replaying, replayPaused: true }, []],
  ];
  for (const [name, seen, steps] of cases) {
    test(name, async () => {
      const node = await followingNode().attached();
      await node.run(1750, seen);
      assert.deepEqual(node.steps, []);
      await node.run(250);
      assert.deepEqual(node.steps, steps);
    });
  }

  test("a server that has just replayed WAL stays connected", async () => {
    const node = await followingNode().attached();
    await node.run(1500, receiver("starting"));
    await node.run(1500, { replayLsn: "0/280" });
    assert.deepEqual(node.steps, []);
  });

  test("a server that rejects connections stays connected exactly as long as it replays", async () => {
    const node = await followingNode().attached();
    await node.run(3000, { ...rejecting, ...connected });
    assert.deepEqual(node.steps, []);
    await node.pass({ ...rejectingAtEnd, ...connected });
    assert.deepEqual(node.steps, ["clear upstream"]);
  });

  test("time spent waiting for the archive does not count", async () => {
    const node = await leader({ e1: primary(longer) }, withArchive).attached(replaying);
    await node.run(3000, { ...replaying, waitsForArchive: true });
    await node.run(1750, { ...idle, waitsForArchive: false });
    assert.deepEqual(node.steps, []);
  });

  test("a server that does not switch to its source's newer timeline is restarted, and has not diverged", async () => {
    const node = await followingNode({ a: standby(forkedLater) }).attached();
    await node.run(2500, receiver("waiting"));
    assert.deepEqual(
      node.rejoins.map(({ unpromotedOn }) => unpromotedOn),
      [2],
    );
    assert.equal(node.tracker.status?.diverged, false);
  });

  test("a server that has only lost its connection to that source is not restarted", async () => {
    const node = await followingNode({ a: standby(forkedLater) }).attached();
    await node.run(2500, idle);
    assert.deepEqual(node.steps, ["pledge", "record", "attach"]);
  });

  test("a server whose receiver waits only briefly is not restarted", async () => {
    const node = await followingNode({ a: standby(forkedLater) }).attached();
    await node.run(1500, receiver("waiting"));
    appoint(node.cluster, 1);
    await node.compare();
    assert.deepEqual(node.steps, ["pledge", "record", "attach"]);
  });
});

describe("the leader's checks of the upstream", () => {
  test("every 5 s, the slot is advanced to the last node that could become the leader", async () => {
    const node = await leader().attached();
    assert.deepEqual(node.upstream.slots, [["host=e1", "west", "0/150"]]);
    await node.run(5000);
    assert.deepEqual(node.upstream.asked, ["e1"]);
    assert.equal(node.upstream.slots.length, 2);
    assert.deepEqual(node.steps, []);
    assert.deepEqual(node.log.lines, ["info: following e1:5432"]);
  });

  test("the other nodes leave the upstream alone", async () => {
    const node = await followingNode({ a: standby(longer), e1: primary(longer) }).attached();
    await node.run(5000);
    assert.deepEqual([node.upstream.asked, node.upstream.slots], [[], []]);
  });

  test("the upstream's position is published only while this node is the leader", async () => {
    const node = await leader().attached();
    assert.equal(node.tracker.status?.upstreamLsn, "0/900");
    appoint(node.cluster, 2);
    assert.equal(node.tracker.status?.upstreamLsn, undefined);
  });

  test("a slot that cannot be maintained is reported until it can, and streaming goes on", async (t) => {
    const node = leader();
    const keepSlot = t.mock.method(node.upstream, "keepSlot", failWith(new Error("all slots are in use")));
    await node.attached();
    assert.equal(node.problem, 'could not maintain replication slot "west" on e1:5432: all slots are in use');
    keepSlot.mock.restore();
    await node.run(5000);
    assert.deepEqual([node.problem, node.steps], ["", []]);
  });

  test("a newer timeline of the same server is recorded once the leader is on it", async () => {
    const node = await leader().attached();
    node.upstream.servers = { e1: primary(forkedLater) };
    await node.run(5000);
    assert.equal(node.cluster.state.standby?.timeline, 2);
    await node.run(5000, { timeline: 3 });
    assert.equal(node.cluster.state.standby?.timeline, 3);
  });

  const successors: Array<[string, Servers]> = [
    ["is fenced", { e1: fenced(longer) }],
    ["does not answer", {}],
    ["has handed over", { e1: demoted(longer) }],
  ];
  for (const [what, servers] of successors) {
    test(`the leader moves to a new primary if its source ${what}`, async () => {
      const node = await leader().attached();
      node.upstream.servers = { ...servers, e2: primary(forkedLater) };
      await node.run(5750);
      assert.equal(node.tracker.status?.source, "e2:5432");
    });
  }

  test("without a new primary, the leader keeps streaming, reports the problem and checks every second", async () => {
    const node = await leader().attached();
    node.upstream.servers = { e1: fenced(longer) };
    await node.run(7000);
    assert.deepEqual(node.steps, []);
    assert.match(node.problem, /e1:5432: it is not a writable primary/);
    assert.equal(node.upstream.asked.filter((host) => host === "e2").length, 3);
  });

  test("the leader leaves a primary that would count it as a synchronous standby", async () => {
    const node = await leader().attached();
    node.upstream.servers = { e1: primary(longer, { waitsForAnyStandby: true }) };
    await node.run(6000);
    assert.deepEqual(node.steps, ["pledge"]);
    assert.match(node.problem, /synchronous_standby_names contains \*/);
  });

  const lostConnections: Array<[string, Seen]> = [
    ["has replayed its WAL", idle],
    ["is still replaying", replaying],
    ["is connecting again", receiver("starting")],
  ];
  for (const [what, seen] of lostConnections) {
    test(`a leader that has lost its connection and ${what} compares its WAL again at once`, async () => {
      const node = await leader().attached();
      await node.pass(seen);
      assert.deepEqual(node.steps, ["pledge"]);
      await node.run(1000);
      assert.deepEqual(node.steps, ["pledge", "record", "attach"]);
    });
  }

  test("a leader that does not switch to its source's newer timeline is restarted", async () => {
    const node = await leader({ e1: primary(forkedLater) }).attached();
    await node.run(2500, receiver("waiting"));
    assert.equal(node.rejoins[0]?.unpromotedOn, 2);
  });

  test("a leader that has not connected yet notices within a second that its source was replaced", async () => {
    const node = await leader().attached(replaying);
    node.upstream.servers = { e1: standby(forkedEarlier), e2: primary(forkedEarlier) };
    await node.run(1250, replaying);
    assert.ok(node.steps.includes("pledge"));
  });

  const changedSources: Array<[string, Servers]> = [
    ["does not answer", {}],
    ["is in recovery", { e1: standby(longer) }],
    ["has been promoted again", { e1: primary(forkedLater) }],
  ];
  for (const [what, servers] of changedSources) {
    test(`a leader that has not connected yet disconnects within a second from a source that ${what}`, async () => {
      const node = await leader().attached(replaying);
      node.upstream.servers = servers;
      await node.run(1250, replaying);
      assert.equal(node.steps[0], "pledge");
    });
  }

  test("a streaming leader compares its WAL again with a source that has restarted", async () => {
    const node = await leader().attached();
    node.upstream.servers = { e1: primary(longer, { startedAt: "later" }) };
    await node.run(5500);
    assert.equal(node.steps[0], "pledge");
  });

  for (const [reason, steps] of [
    ["unreachable", ["pledge"]],
    ["hba", []],
  ] as const) {
    test(`an idle receiver ${steps.length ? "is disconnected" : "stays connected"} if logins fail as "${reason}"`, async (t) => {
      const node = await leader().attached();
      t.mock.method(node.upstream, "inspect", failWith(new LoginError(reason, "no login")));
      await node.run(5500);
      assert.deepEqual(node.steps, steps);
    });
  }

  test("a leader that has not connected yet keeps an unchanged source while it replays", async () => {
    const node = await leader().attached(replaying);
    await node.run(5000, replaying);
    assert.deepEqual(node.steps, []);
  });
});

describe("the upstream's archive", () => {
  const archive = { dsn: null, applicationName: "west", slotName: "", needsPrimary: false, restoreCommand, forks: [] };

  test("an archive without a server is followed, and is no problem even while it has no new WAL", async () => {
    const node = leader({}, archiveOnly);
    await node.run(6000);
    assert.deepEqual(node.steps, ["pledge", "record", "attach"]);
    assert.deepEqual(node.upstream.attached, [archive]);
    assert.equal(node.problem, "");
  });

  test("the other nodes still report a leader that they cannot follow", async () => {
    const node = followingNode({}, archiveOnly);
    await node.compare();
    assert.match(node.problem, /could not compare WAL with a/);
  });

  test("the restore command is not run unless the peers are authenticated", async () => {
    const node = leader({}, withArchive);
    node.isAuthenticated = false;
    await node.compare();
    assert.deepEqual(node.upstream.attached, []);
  });

  test("the leader reads it while no server answers, and looks for a primary every 5 s", async () => {
    const node = await leader({}, withArchive).attached(idle);
    assert.deepEqual(node.upstream.attached, [archive]);
    assert.match(node.problem, /no server of the upstream can be followed/);
    await node.run(9000);
    assert.deepEqual([node.upstream.asked, node.steps], [["e1", "e2"], []]);
    node.upstream.servers = { e2: primary(longer) };
    await node.run(1750);
    assert.equal(node.tracker.status?.source, "e2:5432");
  });
});

describe("finishing a rejoin", () => {
  async function rejoined(node: TrackedNode): Promise<TrackedNode> {
    await node.record.saveRejoin(current(node.cluster));
    node.steps.length = 0;
    return node;
  }

  test("a node whose data is consistent has finished, and does not claim the leader's role", async () => {
    const node = await rejoined(followingNode());
    await node.compare();
    assert.equal(node.record.rejoinUnder(null), null);
    assert.deepEqual(node.steps, ["pledge", "record", "record", "attach"]);
  });

  test("the leader takes a new token before it finishes and follows the upstream", async () => {
    const node = await rejoined(leader());
    const before = current(node.cluster);
    await node.pass();
    assert.notDeepEqual(current(node.cluster), before);
    assert.equal(node.cluster.state.standby?.leader, 1);
    await node.compare();
    assert.equal(node.record.rejoinUnder(null), null);
    assert.deepEqual(node.record.pointedAt, current(node.cluster));
  });

  test("the leader takes a new token even if set-upstream has changed the token during its rejoin", async () => {
    const node = await rejoined(leader());
    const { cluster } = node;
    cluster.apply({
      type: "setUpstream",
      from: current(cluster),
      upstream: streamOnly,
      discardsHistory: false,
      text: "",
    });
    await node.pass();
    await node.compare();
    assert.deepEqual(node.steps.slice(0, 4), ["pledge", "standbyLeader", "pledge", "record"]);
    assert.equal(node.record.rejoinUnder(null), null);
  });

  test("the leader neither finishes nor follows while it cannot get a new token", async () => {
    const node = await rejoined(leader());
    node.during.standbyLeader = undefined;
    await node.compare();
    assert.deepEqual(node.record.rejoinUnder(null), current(node.cluster));
    assert.deepEqual(node.upstream.attached, []);
  });

  test("a copy that needs WAL from its source finishes once it accepts connections", async () => {
    const node = await rejoined(followingNode());
    const consistent = node.seen;
    await node.compare(inconsistent);
    await node.run(1000, { replayDone: false });
    assert.deepEqual(node.steps, ["record", "attach"]);
    await node.pass({ ...consistent, ...streaming, primaryConninfo: "host=a" });
    assert.equal(node.record.rejoinUnder(null), null);
  });

  test("after the cluster's promotion, consistent data is not enough", async () => {
    const node = await rejoined(new TrackedNode(afterPromotion(), 2, { a: primary(forkedEarlier) }));
    await node.compare({ replayLsn: "0/180" });
    assert.deepEqual(node.steps, ["pledge", "follow"]);
    assert.deepEqual(node.record.rejoinUnder(null), current(node.cluster));
  });
});

describe("reinit", () => {
  test("a streaming node is replaced by a copy of the leader", async () => {
    const node = await followingNode({ a: standby(local) }).attached();
    node.rejoiner.isRecloneAsked = true;
    await node.compare();
    assert.deepEqual([node.steps, node.cancellations], [["pledge", "rebuild"], []]);
  });

  test("the request is canceled if the source does not answer", async () => {
    const node = await followingNode().attached();
    node.upstream.servers = {};
    node.rejoiner.isRecloneAsked = true;
    await node.compare();
    assert.deepEqual(node.steps, ["pledge"]);
    assert.deepEqual(node.cancellations, ["could not compare WAL with a: connection refused"]);
  });

  const stopped: Array<[string, () => TrackedNode, string[], RegExp]> = [
    ["a stopped server is replaced by a copy of its source", () => followingNode(), ["rebuild"], /^$/],
    ["a stopped server keeps its data if the leader does not answer", () => followingNode({}), [], /^canceled$/],
    [
      "a stopped leader keeps its data if the upstream has no primary",
      () => leader({ e1: fenced(longer) }),
      [],
      /not a writable primary/,
    ],
  ];
  for (const [name, create, steps, cancellation] of stopped) {
    test(name, async () => {
      const node = create();
      node.rejoiner.isRecloneAsked = true;
      await node.tracker.recloneStopped(node.action);
      assert.deepEqual(node.steps, steps);
      assert.match(node.cancellations.map((why) => why ?? "canceled").join(), cancellation);
    });
  }
});
