import assert from "node:assert/strict";
import { test } from "node:test";
import { systemClock } from "../../../../src/agent/adapters/system-clock.js";
import { Proposer } from "../../../../src/agent/consensus/proposer.js";
import type { Fate, RaftDriver } from "../../../../src/agent/consensus/raft-driver.js";
import type { Clock } from "../../../../src/agent/runtime/clock.js";
import type { Command, CommandBody, Outcome } from "../../../../src/control/state/entries.js";
import type { AppMessage } from "../../../../src/transport/types.js";
import { accepted, settle, waitForAgent } from "../fakes.js";
import { SteppedClock } from "../stepped-clock.js";

const release: CommandBody = { type: "release", token: { term: 2, index: 7 }, shutdownLsn: null, text: "t" };
const removal: CommandBody = { type: "removeMember", id: 4 };
const lost: Outcome = { ok: false, code: "lost", message: "this agent is stopping" };
const tooNew: Outcome = { ok: false, code: "old-member", message: "b does not know it" };

function proposer(answers: Outcome[], clock: Clock = systemClock) {
  const status = { role: "leader", leader: 1, term: 1 };
  const sent: Array<{ to: number; message: AppMessage }> = [];
  const proposed: unknown[] = [];
  /** One function for each attempt, which tells its fate. */
  const traces: Array<(fate: Fate) => void> = [];
  const connected = [2, 3];
  const driver = {
    trace: () => ({ fate: new Promise<Fate>((resolve) => traces.push(resolve)), stop: () => undefined }),
    status: () => status,
    refusalOf: (command: Command) => (command.type === "pause" ? tooNew : null),
    propose: async (command: unknown) => {
      proposed.push(command);
      return answers.shift() ?? accepted;
    },
  };
  const transport = {
    connected: () => connected,
    sendApp: (to: number, message: AppMessage) => sent.push({ to, message }),
  };
  const made = new Proposer({ clock, random: Math.random }, "a", driver as unknown as RaftDriver, transport);
  const answer = (at: number, outcome: Outcome) =>
    made.answered((sent[at]!.message as { requestId: number }).requestId, outcome);
  return { made, status, sent, proposed, traces, connected, answer };
}

test("a release submitted during a leadership transfer is retried afterwards", async () => {
  const { made, proposed } = proposer([
    { ok: false, code: "transferring", message: "leadership is being transferred" },
    { ok: false, code: "not-leader", message: "this node does not lead" },
  ]);
  assert.deepEqual(await made.submit(release), accepted);
  assert.equal(proposed.length, 3);
});

test("a rejected command is not submitted again", async () => {
  const refused: Outcome = { ok: false, code: "stale-token", message: "no" };
  const { made, proposed } = proposer([refused]);
  assert.deepEqual(await made.submit(release), refused);
  assert.equal(proposed.length, 1);
});

test("a command waits for a leader to be elected, and goes to it", async () => {
  const { made, status, sent } = proposer([]);
  Object.assign(status, { role: "follower", leader: 0 });
  const outcome = made.submit(release);
  await settle();
  assert.deepEqual(sent, []);
  status.leader = 2;
  await waitForAgent("the command to reach the new leader", () => sent.length === 1);
  const { to, message } = sent[0] as unknown as {
    to: number;
    message: Extract<AppMessage, { kind: "propose" }>;
  };
  assert.equal(to, 2);
  made.answered(message.requestId, accepted);
  assert.deepEqual(await outcome, accepted);
});

test("a command that a member does not know yet is not sent to the leader, which may be that member", async () => {
  const { made, status, sent } = proposer([]);
  Object.assign(status, { role: "follower", leader: 2 });
  assert.deepEqual(await made.submit({ type: "pause", paused: true }), tooNew);
  assert.deepEqual(sent, []);
});

test("a reply that arrives after its command timed out does not answer the next command", async () => {
  const clock = new SteppedClock();
  const { made, status, sent } = proposer([], clock);
  Object.assign(status, { role: "follower", leader: 2 });
  const requestId = (at: number) => (sent[at]!.message as { requestId: number }).requestId;
  const first = await clock.finish(made.submit(release));
  assert.equal(first.ok || first.code, "timeout");

  const second = made.submit(release);
  const refused: Outcome = { ok: false, code: "stale-token", message: "no" };
  made.answered(requestId(0), accepted);
  made.answered(requestId(1), refused);
  assert.deepEqual(await clock.finish(second), refused);
});

for (const [what, firstAnswer] of Object.entries({ "never answers": null, "does not know the outcome": lost })) {
  test(`a command whose leader ${what} goes to the next one, once the log shows that it was dropped`, async () => {
    const { made, status, sent, traces, answer } = proposer([]);
    Object.assign(status, { role: "follower", leader: 2 });
    const outcome = made.submit(removal);
    if (firstAnswer !== null) answer(0, firstAnswer);
    Object.assign(status, { leader: 3, term: 2 });
    await settle();
    assert.equal(sent.length, 1);
    traces[0]!("dropped");
    await waitForAgent("the command to be sent again", () => sent.length === 2);
    assert.equal(sent[1]!.to, 3);
    answer(1, accepted);
    assert.deepEqual(await outcome, accepted);
  });

  test(`a committed command whose leader ${what} gets its outcome from the log`, async () => {
    const { made, status, sent, traces, answer } = proposer([]);
    Object.assign(status, { role: "follower", leader: 2 });
    const outcome = made.submit(removal);
    if (firstAnswer !== null) answer(0, firstAnswer);
    await settle();
    traces[0]!(accepted);
    assert.deepEqual(await outcome, accepted);
    assert.equal(sent.length, 1);
  });
}

test("a replaced leader forwards its own dropped command", async () => {
  const { made, status, sent, traces, answer } = proposer([lost]);
  const outcome = made.submit(removal);
  Object.assign(status, { role: "follower", leader: 2, term: 2 });
  traces[0]!("dropped");
  await waitForAgent("the command to be forwarded", () => sent.length === 1);
  answer(0, accepted);
  assert.deepEqual(await outcome, accepted);
});

test("a command that may be in a snapshot is not repeated", async () => {
  const { made, traces, proposed } = proposer([lost]);
  const outcome = made.submit(removal);
  traces[0]!("unknown");
  assert.deepEqual(await outcome, lost);
  assert.equal(proposed.length, 1);
});

test("a command waits for the connection to the leader", async () => {
  const { made, status, sent, connected, answer } = proposer([]);
  Object.assign(status, { role: "follower", leader: 5 });
  const outcome = made.submit(removal);
  await settle();
  assert.equal(sent.length, 0);
  connected.push(5);
  await waitForAgent("the command to be sent", () => sent.length === 1);
  answer(0, accepted);
  assert.deepEqual(await outcome, accepted);
});

test("a command is not sent again after its caller has been told of a timeout", async () => {
  const clock = new SteppedClock();
  const { made, status, sent, traces } = proposer([], clock);
  Object.assign(status, { role: "follower", leader: 2 });
  const outcome = made.submit(removal);
  await clock.advance(4000);
  traces[0]!("dropped");
  await clock.advance(1500);
  assert.equal(((await outcome) as { code: string }).code, "timeout");
  traces[1]!("dropped");
  await clock.advance(1000);
  assert.equal(sent.length, 2);
});

test("a leader refuses a command that was sent in an earlier term", async () => {
  const { made, status, sent, proposed } = proposer([]);
  const command: Command = { ...removal, atMs: 1, by: "b" };
  status.term = 3;
  for (const term of [2, 3]) await made.forward(2, 1, command, term);
  const outcomes = sent.map(({ message }) => message.kind === "proposed" && message.outcome.ok);
  assert.deepEqual(outcomes, [false, true]);
  assert.equal(proposed.length, 1);
});
