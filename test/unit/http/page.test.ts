import assert from "node:assert/strict";
import { Writable } from "node:stream";
import { test } from "node:test";
import { newOperation } from "../../../src/control/operations/progress.js";
import { type Finding, warning } from "../../../src/control/values/findings.js";
import { anonymousView } from "../../../src/http/anonymous/view.js";
import { EventStream } from "../../../src/http/event-stream.js";
import { memberOrigin, pageEvents, pageState } from "../../../src/http/page-model.js";
import { switchoverEnd } from "../../../src/page/last-change.js";
import {
  addressText,
  eventTimeText,
  headline,
  lagText,
  layOut,
  memberTone,
  modeText,
  pill,
  positionText,
  roleText,
} from "../../../src/page/layout.js";
import { AlarmDelay, isExpectedSilence } from "../../../src/page/planned-work.js";
import { waitFor } from "../../harness/wait.js";
import { createApp } from "./app.js";
import { fakeMember, primaryView, standbyView } from "./fake-view.js";

const files = { "page.html": "<!doctype html>", "page.js": "js", "page.css": "css", "page.svg": "<svg/>" };

/** One object, because the event stream detects a new history by its identity, as in the agent's immutable state. */
const unchanging = standbyView();
const app = () => createApp({ view: () => unchanging, page: async (name) => files[name], onRequestError: assert.fail });
const get = (path: string, accept = "*/*", method = "GET") =>
  app().request(path, { method, headers: { Accept: accept } });

test("/ is a page for browsers and a health check for other clients", async () => {
  const browser = "text/html,application/xhtml+xml,*/*;q=0.8";
  const page = await get("/", browser);
  assert.equal(page.status, 200);
  assert.equal(await page.text(), files["page.html"]);
  assert.equal((await get("/")).status, 503, "this node is a standby");
  assert.equal((await get("/", browser, "OPTIONS")).status, 503);
  assert.equal((await get("/", browser, "HEAD")).status, 503);
  assert.equal((await get("/primary", browser)).status, 503);
  assert.equal(await (await get("/ui")).text(), files["page.html"]);
  assert.equal(await (await get("/ui/page.js")).text(), "js");
  assert.equal((await get("/ui/other")).status, 404);
});

test("the page may run only its own scripts and connect only to members", async () => {
  const policy = (await get("/ui")).headers.get("content-security-policy") ?? "";
  assert.match(policy, /default-src 'none'; script-src 'self'; style-src 'self'/);
  assert.match(
    policy,
    /connect-src 'self' http:\/\/10\.0\.0\.1:8008 http:\/\/10\.0\.0\.2:8008 http:\/\/10\.0\.0\.3:8008;/,
  );
  assert.doesNotMatch(policy, /unsafe/);
});

test("an address that could break out of the header is left out", () => {
  for (const apiUrl of ["http://a;script-src *:1/patroni", "http://a b:1/patroni", "javascript:1", null]) {
    assert.equal(memberOrigin(fakeMember(2, "b", { apiUrl })), null);
  }
  assert.equal(memberOrigin(fakeMember(2, "b", { apiUrl: "http://[fd00::2]:8008/patroni" })), "http://[fd00::2]:8008");
});

test("a build without the page answers as before", async () => {
  const bare = createApp({ view: () => unchanging, onRequestError: assert.fail });
  assert.equal((await bare.request("/", { headers: { Accept: "text/html" } })).status, 503);
  assert.equal((await bare.request("/ui")).status, 404);
});

test("/events begins with the history and the state, for members' pages too", async () => {
  const response = await app().request("/events", { headers: { Origin: "http://10.0.0.3:8008" } });
  assert.equal(response.headers.get("content-type"), "text/event-stream; charset=utf-8");
  assert.equal(response.headers.get("access-control-allow-origin"), "http://10.0.0.3:8008");
  const reader = response.body?.getReader();
  assert(reader !== undefined);
  const chunk = async () => new TextDecoder().decode((await reader.read()).value);
  assert.match(await chunk(), /^event: history\ndata: \[\{"index":5/);
  assert.match(await chunk(), /^event: state\ndata: \{.*"node":"b".*\}\n\n$/);
  assert.match(await chunk(), /^event: state\n/);
  await reader.cancel();
  const foreign = await app().request("/events", { headers: { Origin: "http://evil.example" } });
  assert.equal(foreign.headers.get("access-control-allow-origin"), null);
  await foreign.body?.cancel();
});

test("/events admits 32 readers, and another when one has left", async () => {
  const { request } = app();
  const [first, ...others] = await Promise.all(Array.from({ length: 32 }, () => request("/events")));
  assert([first, ...others].every((response) => response?.status === 200));
  assert.equal((await request("/events")).status, 503);
  await first?.body?.cancel();
  await waitFor("a free place", async () => {
    const response = await request("/events");
    await response.body?.cancel();
    return response.status === 200;
  });
  for (const response of others) await response.body?.cancel();
});

test("a reader of /events that does not keep up is cut off", async () => {
  const stream = new EventStream(standbyView, () => false);
  const stalled = new Writable({ write: () => undefined });
  stream.add(stalled, async () => true);
  assert.equal(stream.readers, 1);
  await waitFor("the stalled reader to be dropped", () => stream.readers === 0);
  assert(stalled.destroyed);
});

test("the diagram shows the primary on top, arrows to its standbys, and a gap for a missing node", () => {
  const layout = layOut(pageState(primaryView(), false));
  assert.deepEqual(
    layout.places.map(({ member, y }) => [member.name, y < 50]),
    [
      ["a", true],
      ["b", false],
      ["c", false],
    ],
  );
  assert.deepEqual(
    layout.arrows.map(({ from, to, label }) => [from.member.name, to.member.name, label]),
    [
      ["a", "b", "16 B"],
      ["a", "c", "16 B"],
    ],
  );
  const gone = fakeMember(1, "a", { role: "stopped", state: "unreachable", leaseRemainingMs: null });
  const during = standbyView({ phase: "recruit", members: [gone, fakeMember(2, "b", { upstream: null })] });
  assert.notEqual(layOut(pageState(during, false)).ghost, null);
  assert.deepEqual(layOut(pageState(during, false)).arrows, []);
  const chosen = standbyView({ ...during, phase: "promoted", primary: "b" });
  assert.equal(layOut(pageState(chosen, false)).places[0]?.member.name, "b");
});

test("the summary covers a healthy cluster, a pause, a failover and a lost majority", () => {
  const state = pageState(primaryView(), true);
  assert.deepEqual(pill(state), { text: "healthy", tone: "good" });
  assert.equal(headline(state), "a is the primary, and 2 of 2 standbys are streaming.");
  assert.equal(pill({ ...state, paused: true }).text, "failover paused");
  assert.equal(pill({ ...state, phase: "recruit" }).text, "failover in progress");
  assert.deepEqual(pill({ ...state, quorum: false }), { text: "no Raft leader", tone: "bad" });
  assert.match(headline({ ...state, quorum: false }), /a cannot reach a majority/);
  const members = primaryView().members.map((member) => ({ ...member, lastSeenMs: 100 }));
  assert.match(headline(pageState(primaryView({ quorum: false, members }), true)), /^a knows no Raft leader, although/);
  assert.equal(pill({ ...state, writable: false }).text, "no primary accepts writes");
  const down = fakeMember(3, "c", { role: "stopped", state: "unreachable" });
  const degraded = pageState(primaryView({ members: [fakeMember(1, "a"), fakeMember(2, "b"), down] }), true);
  assert.equal(pill(degraded).text, "degraded");
  assert.match(headline(degraded), /1 of 2 standbys are streaming\. c is down\./);
  assert(degraded.members[2] !== undefined);
  assert.equal(memberTone(degraded.members[2]), "bad");
});

test("the pill is never healthy above a warning or an error", () => {
  const pillWith = (finding: Finding) => {
    const members = [fakeMember(1, "a"), fakeMember(2, "b", { findings: [finding] }), fakeMember(3, "c")];
    return pill(pageState(primaryView({ members }), false));
  };
  const finding = warning("settings", "work_mem", "it differs", "Change it.");
  assert.deepEqual(pillWith(finding), { text: "needs attention", tone: "warn" });
  assert.deepEqual(pillWith({ ...finding, level: "error" }), { text: "needs repair", tone: "bad" });
  assert.deepEqual(pillWith({ ...finding, level: "unknown" }), { text: "healthy", tone: "good" });
  const single = pageState(primaryView({ synchronous: "quorum", syncSet: { members: [], acks: 0 } }), false);
  assert.equal(pill(single).text, "only one copy");
  const alone = pageState(primaryView({ members: [fakeMember(1, "a")] }), false);
  assert.deepEqual(pill(alone), { text: "cannot fail over", tone: "bad" });
});

test("while commits wait, the page says so and does not say that writes are accepted, even if failover is paused", () => {
  const waiting = { synchronous: "quorum", commitsWait: true, waitingFor: "commits wait for b or c" } as const;
  for (const paused of [false, true]) {
    const state = pageState(primaryView({ ...waiting, paused }), false);
    assert.deepEqual(pill(state), { text: "commits are waiting", tone: "bad" });
    assert.equal(state.readiness.writes, undefined);
    assert.match(headline(state), /^a is the primary, but its commits are waiting\./);
  }
});

test("an unreachable member's position is shown as past, and its lag as unknown", () => {
  const members = [fakeMember(2, "b"), fakeMember(3, "c", { role: "stopped", state: "unreachable" })];
  assert.deepEqual(
    pageState(standbyView({ members }), false).members.map((member) => [positionText(member), lagText(member)]),
    [
      ["0/3000148", "16 B"],
      ["was 0/3000148", "unknown"],
    ],
  );
});

test("without a majority, the page calls no node stopped or down that may be running", () => {
  const fenced = fakeMember(1, "a", { role: "stopped", state: "running", leaseRemainingMs: null });
  const silent = { role: "stopped", state: "unreachable", lastSeenMs: 9000 } as const;
  const members = [fenced, fakeMember(2, "b", silent), fakeMember(3, "c", silent)];
  const state = pageState(primaryView({ quorum: false, members }), false);
  assert.deepEqual(state.members.map(roleText), ["Fenced", "Unknown", "Unknown"]);
  assert.match(headline(state), /out of date\. b and c are unreachable\.$/);
});

test("planned work is not shown as a failure, and does not hide one", () => {
  const silent = { role: "stopped", state: "unreachable", lastSeenMs: 9000 } as const;
  const [a, b, c] = [
    fakeMember(1, "a"),
    fakeMember(2, "b"),
    fakeMember(3, "c", { ...silent, planned: "is restarting" }),
  ];
  const restart = pageState(primaryView({ members: [a, b, c] }), false);
  assert.deepEqual(pill(restart), { text: "planned work", tone: "warn" });
  assert.equal(headline(restart), "a is the primary, and 1 of 2 standbys are streaming. c is restarting.");
  assert.deepEqual(restart.members.map(memberTone), ["good", "idle", "warn"]);
  const failure = pageState(primaryView({ members: [a, fakeMember(2, "b", silent), c] }), false);
  assert.deepEqual(pill(failure), { text: "degraded", tone: "bad" });

  const members = [fakeMember(1, "a", { ...silent, planned: "is restarting" }), b, fakeMember(3, "c")];
  const switchover = pageState(
    standbyView({ phase: "recruit", planned: "a switchover is in progress", members }),
    false,
  );
  assert.deepEqual(pill(switchover), { text: "planned work", tone: "warn" });
  assert.equal(headline(switchover), "Planned work: a switchover is in progress.");
});

test("the time of an event has its date and zone", (t) => {
  const { TZ } = process.env;
  t.after(() => (TZ === undefined ? delete process.env.TZ : Object.assign(process.env, { TZ })));
  const timeIn = (zone: string) => {
    process.env.TZ = zone;
    return eventTimeText(Date.UTC(2026, 0, 2, 3, 4, 5, 6));
  };
  assert.equal(timeIn("UTC"), "2026-01-02 03:04:05.006 UTC");
  assert.equal(timeIn("Asia/Kolkata"), "2026-01-02 08:34:05.006 UTC+05:30");
  assert.equal(timeIn("America/St_Johns"), "2026-01-01 23:34:05.006 UTC-03:30");
});

const historyOf = (...kinds: string[]) =>
  kinds.map((kind, index) => ({ index, atMs: 0, kind, token: null, node: null, text: "" }));

test("a failover that has stopped advancing is shown as blocked, with its cause", () => {
  const members = [fakeMember(1, "a", { role: "stopped", state: "unreachable" }), fakeMember(2, "b")];
  const waitingFor = "no new primary yet: the best node, b, is too far behind";
  const view = standbyView({ phase: "recruit", members, waitingFor, history: historyOf("opened", "begin") });
  assert.deepEqual(pill(pageState(view, false, 2000)), { text: "failover in progress", tone: "warn" });
  const late = pageState(anonymousView(view), false, 7000);
  assert.deepEqual(pill(late), { text: "failover is blocked", tone: "bad" });
  assert.match(
    headline(late),
    /^The failover is blocked, and may need an operator: the best node, b, is too far behind\./,
  );
  const slow = { ...view, phase: "granted", promotionAdvances: true } as const;
  assert.equal(pill(pageState(slow, false, 7000)).text, "failover in progress");
});

test("a switchover ends with its own cancellation or opening, and not with an earlier one", () => {
  const endOf = (...kinds: string[]) => switchoverEnd(pageEvents(historyOf("handover", ...kinds)), 0)?.index;
  assert.equal(endOf("cancelHandover", "handover"), undefined);
  assert.equal(endOf("opened", "handover", "cancelHandover"), 3);
  assert.equal(endOf("handover", "release", "opened"), 3);
});

test("the silence of a primary that hands over is no alarm, until it lasts", () => {
  const leaving = pageState(primaryView({ switchover: "writing a checkpoint" }), false);
  assert(isExpectedSilence(leaving, 3000));
  assert(!isExpectedSilence(leaving, 31_000));
  assert(!isExpectedSilence({ ...leaving, node: "b" }, 3000));
  assert(!isExpectedSilence(pageState(primaryView(), false), 3000));
});

test("around planned work an alarm is shown once it has lasted for a lease, and otherwise at once", () => {
  const [calm, leaving, alarm] = [{}, { switchover: "writing a checkpoint" }, { quorum: false }].map((change) =>
    pageState(primaryView(change), false),
  );
  const delay = new AlarmDelay();
  const isShown = (state: typeof calm, nowMs: number) => !delay.holdsBack(state ?? assert.fail(), nowMs);
  assert(isShown(alarm, 0));
  assert(isShown(leaving, 1000));
  assert(!isShown(alarm, 2000) && isShown(calm, 2100));
  assert(!isShown(alarm, 3000) && !isShown(alarm, 5900) && isShown(alarm, 6000));
  assert(isShown(calm, 7000) && isShown(alarm, 31_000));
});

test("the boxes fit long names, and form one column on a phone", () => {
  const name = "pg-orders-production-eu-west-1a";
  const host = `${name}.db.example.internal`;
  const state = pageState(
    primaryView({ members: [fakeMember(1, "a"), fakeMember(2, name, { host }), fakeMember(3, "c")] }),
    false,
  );
  const { boxWidth, isStacked } = layOut(state, 800);
  assert(boxWidth > name.length * 10 && !isStacked);
  assert.equal(addressText(state.members[1] ?? assert.fail(), boxWidth), `${name}.db.…:5432`);
  assert.equal(new Set(layOut(state, 300).places.map(({ y }) => y)).size, 3);
});

test("the page names the mode that is in force", () => {
  assert.equal(modeText(pageState(primaryView({ synchronous: "async" }), false)), "Asynchronous mode");
  assert.equal(modeText(pageState(primaryView({ synchronous: "quorum" }), false)), "Quorum mode");
  assert.equal(modeText(pageState(primaryView({ awaitsQuorumMode: true }), false)), "Quorum mode is not in force yet");
});

test("a cluster that an operation has stopped is not shown as failed", () => {
  const draining = pageState(primaryView({ isStopped: true }), true);
  assert.equal(pill(draining).text, "healthy");
  const stopped = { ...draining, writable: false };
  assert.deepEqual(pill(stopped), { text: "stopped for an operation", tone: "warn" });
  assert.match(headline(stopped), /^The cluster is stopped for the /);
});

test("a node in maintenance is mentioned in the summary, but does not count as degraded", () => {
  const away = fakeMember(3, "c", {
    role: "stopped",
    state: "unreachable",
    lastSeenMs: null,
    maintenance: { sinceMs: 1 },
  });
  const state = pageState(primaryView({ members: [fakeMember(1, "a"), fakeMember(2, "b"), away] }), true);
  assert.equal(pill(state).text, "cannot fail over");
  const others = [fakeMember(4, "d"), fakeMember(5, "e")];
  const spare = pageState(primaryView({ members: [fakeMember(1, "a"), fakeMember(2, "b"), away, ...others] }), true);
  assert.deepEqual(pill(spare), { text: "needs attention", tone: "warn" });
  assert.match(headline(state), /1 of 2 standbys are streaming\. c is in maintenance\.$/);
  assert.deepEqual(
    state.members.map(({ electable }) => electable),
    [true, true, false],
  );
});

test("a primary whose lease this node knows to have run out does not take writes", () => {
  const old = fakeMember(1, "a", { leaseRemainingMs: null });
  assert.equal(pageState(standbyView({ members: [old, fakeMember(2, "b")] }), true).writable, false);
  assert.equal(pageState(primaryView({ self: { leaseRemainingMs: 0 } }), true).writable, false);
});

test("the page shows the newest operation as GET /operations returns it", async () => {
  const steps = [{ action: "restart", node: "b", text: "restart b" }] as const;
  const plan = { kind: "rollingRestart", primary: "a", timeoutMs: 1, steps } as const;
  const view = primaryView({ operations: [1, 2].map((id) => newOperation(id, plan, "an operator on node a", 0)) });
  const response = await createApp({ view: () => view, onRequestError: assert.fail }).request("/operations");
  const { operation } = pageState(view, false);
  assert.equal(operation?.summary, "operation 2 (rolling restart) is at step 1 of 1 (restart b)");
  assert.deepEqual(((await response.json()) as unknown[]).at(-1), operation);
  assert.equal(pageState(primaryView(), false).operation, undefined);
});
