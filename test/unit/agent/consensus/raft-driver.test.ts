import assert from "node:assert/strict";
import { afterEach, test } from "node:test";
import { encodeCommand } from "../../../../src/control/consensus/codec.js";
import type { Command, Outcome } from "../../../../src/control/state/entries.js";
import type { Message } from "../../../../src/raft/types.js";
import { settle, type TestDriver, testDriver, votersOf, waitForAgent } from "../fakes.js";

const running: TestDriver[] = [];
afterEach(async () => {
  for (const { driver } of running.splice(0)) await driver.stop();
});

const pause: Command = { type: "pause", paused: true, atMs: 1, by: "a" };

async function leaderOfOne(more: Parameters<typeof testDriver>[2] = {}): Promise<TestDriver> {
  const made = testDriver(1, votersOf(1), more);
  running.push(made);
  made.driver.start();
  made.driver.campaign();
  await waitForAgent("the only voter to lead", () => made.driver.status().termCommitted);
  return made;
}

/** Node 1 of three, made leader of term 2 by node 2's votes. */
async function leaderOfThree(more: Parameters<typeof testDriver>[2] = {}): Promise<TestDriver> {
  const made = testDriver(1, votersOf(1, 2, 3), more);
  running.push(made);
  const { driver } = made;
  driver.start();
  driver.campaign();
  await waitForAgent("the node to ask for pre-votes", () => made.sent.some(({ type }) => type === "PreVote"));
  driver.step({ type: "PreVoteResponse", from: 2, to: 1, term: 2, granted: true });
  await waitForAgent("the node to ask for votes", () => made.sent.some(({ type }) => type === "RequestVote"));
  driver.step({ type: "RequestVoteResponse", from: 2, to: 1, term: 2, granted: true, elapsedMs: 0 });
  await waitForAgent("node 1 to lead", () => driver.status().role === "leader");
  return made;
}

function outcomeOf(proposal: Promise<Outcome>): { value: Outcome | null } {
  const box: { value: Outcome | null } = { value: null };
  proposal.then((outcome) => {
    box.value = outcome;
  });
  return box;
}

test("a command that cannot be encoded is rejected without stopping the node", async () => {
  const { driver, fatal } = await leaderOfOne();
  const bad = { type: "begin", from: { term: 1, index: -1 }, atMs: 1, by: "a" } as unknown as Command;
  const outcome = await driver.propose(bad);
  assert.equal(outcome.ok ? "accepted" : outcome.code, "bad-command");
  assert.deepEqual(fatal, []);
  assert.equal(driver.status().role, "leader");
  const after = await driver.propose(pause);
  assert.equal(after.ok ? "accepted" : after.code, "not-bootstrapped", "the next proposal is decided as ever");
});

test("a command that some member does not understand never enters the log", async () => {
  const refusal: Outcome = { ok: false, code: "old-member", message: "b does not know it" };
  const { driver } = await leaderOfOne({ refusalOf: ({ type }) => (type === "pause" ? refusal : null) });
  const { lastIndex } = driver.status();
  assert.deepEqual(await driver.propose(pause), refusal);
  assert.equal(driver.status().lastIndex, lastIndex);
  const other = await driver.propose({ type: "settings", leaseMs: 3000, atMs: 1, by: "a" });
  assert.equal(other.ok ? "accepted" : other.code, "not-bootstrapped");
});

test("a proposal truncated by a new leader fails even if no entry takes its index", async () => {
  const { driver } = await leaderOfThree();
  const { lastIndex: noop } = driver.status();
  const proposals = [pause, pause, pause].map((command) => outcomeOf(driver.propose(command)));
  await settle();
  assert.ok(proposals.every(({ value }) => value === null));
  // The leader of term 3 never got any of it: its own first entry takes the place of node 1's.
  const entries = [{ term: 3, index: noop, type: "noop" as const }];
  const append: Message = {
    type: "AppendEntries",
    from: 2,
    to: 1,
    term: 3,
    prevIndex: noop - 1,
    prevTerm: 1,
    entries,
    commit: noop,
  };
  driver.step(append);
  await waitForAgent("every proposal to be decided", () => proposals.every(({ value }) => value !== null));
  for (const { value } of proposals) assert.equal(value?.ok === false ? value.code : "accepted", "lost");
  assert.equal(driver.status().lastIndex, noop);
});

test("a follower's log shows whether a forwarded command was committed or dropped", async () => {
  const made = testDriver(1, votersOf(1, 2, 3));
  running.push(made);
  const { driver } = made;
  driver.start();
  const { lastIndex } = driver.status();
  const append = { type: "AppendEntries", to: 1, prevIndex: lastIndex, prevTerm: 1 } as const;
  const noop = { term: 2, index: lastIndex + 1, type: "noop" } as const;
  driver.step({ ...append, from: 2, term: 2, entries: [noop], commit: noop.index });
  const [committed, dropped] = [driver.trace(pause), driver.trace({ ...pause, paused: false })];

  // The next leader commits one of the two commands with its own first entry.
  const entries = [
    { term: 2, index: lastIndex + 2, type: "data", data: encodeCommand(pause) },
    { term: 3, index: lastIndex + 3, type: "noop" },
  ] as const;
  const afterNoop = { ...append, prevIndex: noop.index, prevTerm: 2 };
  driver.step({ ...afterNoop, from: 3, term: 3, entries: [...entries], commit: lastIndex + 3 });
  await waitForAgent("the entries to be applied", () => driver.status().applied === lastIndex + 3);
  const outcome = await committed.fate;
  assert.equal(typeof outcome === "object" && !outcome.ok && outcome.code, "not-bootstrapped");
  assert.equal(await dropped.fate, "dropped");

  const abandoned = driver.trace(pause);
  await driver.stop();
  assert.equal(await abandoned.fate, "unknown");
});

test("proposals that come while a write is under way share the next one", async () => {
  const { driver, storage } = await leaderOfOne();
  const persist = storage.persist.bind(storage);
  const written: number[] = [];
  const { promise: held, resolve: letGo } = Promise.withResolvers<void>();
  storage.persist = async (batch) => {
    if (batch.entries.length > 0) written.push(batch.entries.length);
    if (written.length === 1) await held;
    return persist(batch);
  };
  const first = driver.propose(pause);
  await waitForAgent("the first write", () => written.length === 1);
  const others = Array.from({ length: 10 }, () => driver.propose(pause));
  letGo();
  await Promise.all([first, ...others]);
  assert.deepEqual(written, [1, 10]);
});

test("a storage failure stops the node and fails all pending proposals", async () => {
  const made = await leaderOfOne();
  made.storage.persist = () => Promise.reject(new Error("no space left"));
  const outcome = await made.driver.propose(pause);
  assert.equal(outcome.ok ? "accepted" : outcome.code, "lost");
  assert.equal(made.fatal.length, 1);
  const later = await made.driver.propose(pause);
  assert.equal(later.ok ? "accepted" : later.code, "lost", "nothing is promised afterwards");
});

test("R28: a leader whose storage write never ends sends heartbeats until the others commit, then transfers leadership", async () => {
  const made = await leaderOfThree();
  const { driver, storage, sent } = made;
  const persist = storage.persist.bind(storage);
  const { promise: stalled, resolve: release } = Promise.withResolvers<void>();
  storage.persist = async (batch) => {
    await stalled;
    await persist(batch);
  };
  const proposal = outcomeOf(driver.propose(pause));
  await settle();
  const before = sent.length;
  await waitForAgent("a heartbeat to overtake the write", () => {
    driver.step({ type: "HeartbeatResponse", from: 2, to: 1, term: 2, round: 0 });
    return sent.slice(before).some(({ type }) => type === "Heartbeat");
  });
  const success = { type: "AppendEntriesResponse", to: 1, term: 2, success: true } as const;
  await waitForAgent("the node to step down by itself", () => {
    for (const from of [2, 3]) driver.step({ ...success, from, matchIndex: driver.status().lastIndex });
    return driver.status().role !== "leader";
  });
  assert.ok(sent.some(({ type }) => type === "TimeoutNow"));
  assert.equal(proposal.value, null, "its entry may still be committed by another leader");
  const refused = await driver.propose(pause);
  assert.equal(refused.ok ? "accepted" : refused.code, "not-leader");
  release();
});

test("an idle follower ticks with its leader's heartbeats, and looks for another leader when they end", async () => {
  let ticks = 0;
  // Longer than the test may last: by itself it would tick only once no election can be ruled out any more.
  const idle = { leadingMs: 60_000, followingMs: 200, isRoundNear: false };
  const made = testDriver(1, votersOf(1, 2, 3), { idle: () => idle, onTick: () => ticks++ });
  running.push(made);
  const { driver, sent } = made;
  driver.start();
  for (let round = 1; round <= 20; round++) {
    driver.step({ type: "Heartbeat", from: 2, to: 1, term: 2, commit: 0, round });
    const before = ticks;
    await waitForAgent("the node to tick again", () => ticks > before || round % 2 === 0);
  }
  assert.equal(driver.status().leader, 2);
  await waitForAgent("the node to ask for pre-votes", () => sent.some(({ type }) => type === "PreVote"));
});

test("an idle leader sends no separate heartbeats when a renewal round is almost due", async () => {
  let isIdle = false;
  let ticks = 0;
  // With each tick a heartbeat is due.
  const idle = { leadingMs: 30, followingMs: 60_000, isRoundNear: true };
  const { driver, sent } = await leaderOfThree({ idle: () => (isIdle ? idle : null), onTick: () => ticks++ });
  await waitForAgent("the node to send heartbeats", () => sent.some(({ type }) => type === "Heartbeat"));
  isIdle = true;
  const before = ticks;
  await waitForAgent("the first idle tick", () => ticks > before);
  await settle();
  sent.length = 0;
  await waitForAgent("the node to tick on", () => ticks > before + 3);
  assert.deepEqual(sent, []);
  driver.readIndex();
  await settle();
  assert.deepEqual(
    sent.map(({ type, to }) => [type, to]),
    [
      ["Heartbeat", 2],
      ["Heartbeat", 3],
    ],
  );
});

test("a command, a lost connection or a vote request wakes an idle node", async () => {
  let ticks = 0;
  const idle = { leadingMs: 60_000, followingMs: 60_000, isRoundNear: false };
  const { driver } = await leaderOfThree({ idle: () => idle, onTick: () => ticks++ });
  const happenings: ReadonlyArray<readonly [string, () => void]> = [
    ["a command", () => void driver.propose(pause)],
    ["the end of a connection", () => driver.reportUnreachable(2)],
    [
      "a vote that is asked for",
      () => driver.step({ type: "PreVote", from: 3, to: 1, term: 3, lastIndex: 9, lastTerm: 2 }),
    ],
  ];
  for (const [what, happen] of happenings) {
    const before = ticks;
    happen();
    await waitForAgent(`${what} to cause a tick`, () => ticks > before);
  }
});
