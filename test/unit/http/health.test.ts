import assert from "node:assert/strict";
import { test } from "node:test";
import { findingOf, warning } from "../../../src/control/values/findings.js";
import type { NodeView } from "../../../src/control/view/node-view.js";
import { clusterBody } from "../../../src/http/bodies.js";
import { renderMetrics } from "../../../src/http/metrics.js";
import { createApp } from "./app.js";
import { fakeMember, primaryView, standbyView } from "./fake-view.js";

async function status(view: NodeView, path: string, method = "GET"): Promise<number> {
  const problems: string[] = [];
  const app = createApp({ view: () => view, onRequestError: (text) => problems.push(text) });
  const response = await app.request(path, { method });
  assert.deepEqual(problems, []);
  return response.status;
}

async function expectCodes(view: NodeView, codes: Record<string, number>): Promise<void> {
  for (const [path, code] of Object.entries(codes)) assert.equal(await status(view, path), code, path);
}

const none = { nofailover: false, failoverPriority: 100, nosync: false, noloadbalance: false };

test("a writable primary passes the primary's checks and none of a replica's", async () => {
  await expectCodes(primaryView(), {
    "/": 200,
    "/primary": 200,
    "/read-write": 200,
    "/leader": 200,
    "/replica": 503,
    "/async": 503,
    "/asynchronous": 503,
    "/read-only": 200,
    "/health": 200,
    "/liveness": 200,
    "/readiness": 200,
    "/patroni": 200,
    "/cluster": 200,
    "/history": 200,
    "/metrics": 200,
  });
});

test("a streaming standby passes the replica's checks and none of the primary's", async () => {
  await expectCodes(standbyView(), {
    "/": 503,
    "/primary": 503,
    "/read-write": 503,
    "/leader": 503,
    "/replica": 200,
    "/async": 200,
    "/asynchronous": 200,
    "/read-only": 200,
    "/health": 200,
    "/liveness": 200,
    "/readiness": 200,
  });
});

test("a primary whose lease is expired or not open fails the primary checks", async () => {
  for (const self of [{ writable: false }, { leaseRemainingMs: 0 }, { leaseRemainingMs: null }]) {
    await expectCodes(primaryView({ self }), { "/primary": 503, "/read-only": 503, "/readiness": 503, "/health": 200 });
  }
});

test("F14: a promoting node is neither primary nor replica", async () => {
  await expectCodes(standbyView({ self: { role: "promoting", state: "promoting" } }), {
    "/primary": 503,
    "/replica": 503,
    "/health": 200,
  });
});

test("an election of another Raft leader does not end the primary's 200 while its lease is live", async () => {
  assert.equal(await status(primaryView({ quorum: false, leader: null }), "/primary"), 200);
});

test("a stopped or unreachable server is not healthy", async () => {
  await expectCodes(standbyView({ self: { role: "stopped", state: "unreachable" } }), {
    "/health": 503,
    "/replica": 503,
    "/readiness": 503,
    "/patroni": 200,
  });
});

test("a server that answers is healthy without a lease, too; a witness has none", async () => {
  const fenced = { role: "stopped", state: "running", writable: false, leaseRemainingMs: null } as const;
  await expectCodes(primaryView({ self: fenced }), { "/health": 200, "/primary": 503, "/replica": 503 });
  assert.match(await renderMetrics(primaryView({ self: fenced })), /^pg_replica_up\{[^}]*\} 1$/m);
  const members = [fakeMember(1, "a", { role: "witness" }), fakeMember(2, "b")];
  const witness = { ...fenced, postmasterStartTime: null };
  await expectCodes(primaryView({ self: witness, members }), { "/health": 503, "/liveness": 200 });
  const removed = primaryView({ self: { ...witness, state: "removed" }, members: members.slice(1) });
  // 0 would raise an alert for as long as the witness lives.
  for (const view of [primaryView({ self: witness, members }), removed]) {
    assert.doesNotMatch(
      await renderMetrics(view),
      /^(pg_replica_up|patroni_postgres_running|patroni_postgres_state)\{/m,
    );
  }
});

test("a replica fails the lag check if its lag is over the limit or unknown", async () => {
  await expectCodes(standbyView({ self: { lagBytes: 10 * 1024 * 1024 } }), {
    "/replica?lag=10MB": 200,
    "/replica?lag=10485760": 200,
    "/replica?lag=9MB": 503,
    "/asynchronous?lag=9MB": 503,
    "/readiness?lag=9MB": 503,
  });
  await expectCodes(standbyView({ self: { lagBytes: null } }), { "/replica": 200, "/replica?lag=1GB": 503 });
});

test("readiness with mode=write counts what was received, not what was applied", async () => {
  const view = standbyView({ self: { lagBytes: 32, receiveLsn: "0/3000148", replayLsn: "0/3000138" } });
  await expectCodes(view, { "/readiness?lag=16&mode=write": 200, "/readiness?lag=16&mode=apply": 503 });
});

test("readiness fails on a standby that does not stream, whatever its lag", async () => {
  await expectCodes(standbyView({ self: { state: "in recovery", lagBytes: 0 } }), {
    "/readiness": 503,
    "/readiness?lag=1GB": 503,
    "/readiness?lag=1GB&mode=write": 503,
    "/readiness?replication_state=in%20archive%20recovery": 200,
    "/health": 200,
  });
});

test("a delayed standby is ready before it streams, unless commits depend on it", async () => {
  const view = standbyView({ self: { state: "in recovery", replayDelayMs: 3_600_000 } });
  await expectCodes(view, { "/readiness": 503 });
  const members = view.members.map((one) => ({ ...one, tags: { ...one.tags, delayed: true as const } }));
  await expectCodes({ ...view, members }, { "/readiness": 200, "/readiness?replication_state=streaming": 503 });
  await expectCodes({ ...view, members, syncSet: { members: [1, 2], acks: 1 } }, { "/readiness": 503 });
});

test("replication_state=streaming refuses a replica that does not stream", async () => {
  await expectCodes(standbyView(), { "/replica?replication_state=streaming": 200 });
  await expectCodes(standbyView({ self: { state: "in recovery" } }), {
    "/replica": 200,
    "/replica?replication_state=streaming": 503,
    "/replica?replication_state=in%20archive%20recovery": 200,
  });
});

test("noloadbalance takes a replica out of the read checks only", async () => {
  await expectCodes(standbyView({ self: { tags: { ...none, noloadbalance: true } } }), {
    "/replica": 503,
    "/read-only": 503,
    "/async": 503,
    "/health": 200,
    "/readiness": 200,
  });
});

test("a node in maintenance is taken out of the read checks, and says so", async () => {
  const maintenance = { sinceMs: 1 };
  const members = [fakeMember(1, "a"), fakeMember(2, "b", { maintenance }), fakeMember(3, "c")];
  await expectCodes(standbyView({ members }), { "/replica": 503, "/read-only": 503, "/health": 200 });
  const text = await renderMetrics(standbyView({ members }));
  assert.match(text, /^pg_replica_maintenance\{[^}]*node="b"\} 1$/m);
  assert.match(text, /^pg_replica_member_maintenance\{[^}]*member="b"\} 1$/m);
  assert.match(text, /^pg_replica_member_maintenance\{[^}]*member="c"\} 0$/m);
  const { members: told } = clusterBody(standbyView({ members })) as { members: Array<{ maintenance?: true }> };
  assert.deepEqual(
    told.map((member) => member.maintenance),
    [undefined, true, undefined],
  );
});

test("tag_NAME must match the node's tag; a tag that it does not have never matches", async () => {
  await expectCodes(standbyView({ self: { tags: { ...none, nosync: true } } }), {
    "/replica?tag_nosync=true": 200,
    "/replica?tag_nosync=false": 503,
    "/replica?tag_failover_priority=100": 200,
    "/replica?tag_zone=x": 503,
    "/replica?tag_constructor=x": 503,
  });
});

test("a custom tag matches as it is written, and no tag hides the leader", async () => {
  const self = { tags: { ...none, custom: { zone: "North" } } };
  await expectCodes(standbyView({ self }), { "/replica?tag_zone=North": 200, "/replica?tag_zone=south": 503 });
  await expectCodes(primaryView({ self }), {
    "/primary?tag_zone=south": 200,
    "/leader?tag_zone=south": 200,
    "/read-only?tag_zone=south": 503,
  });
});

test("a standby that confirms commits passes /async only while no other standby does", async () => {
  const beside = (changes: Parameters<typeof fakeMember>[2]) =>
    standbyView({
      members: [fakeMember(1, "a"), fakeMember(2, "b", { syncState: "quorum" }), fakeMember(3, "c", changes)],
    });
  await expectCodes(beside({ syncState: "async" }), { "/async": 503, "/replica": 200 });
  await expectCodes(beside({ syncState: "quorum" }), { "/async": 200 });
  await expectCodes(beside({ syncState: null }), { "/async": 200 });
  await expectCodes(beside({ syncState: "async", tags: { ...none, noloadbalance: true } }), { "/async": 200 });
  const mismatches = [findingOf({ sortsDifferently: true }, warning("collation", "c", "", ""))];
  await expectCodes(beside({ syncState: "async", mismatches }), { "/async": 200 });
});

test("liveness fails after one lease without a loop on the primary, after two on a standby", async () => {
  await expectCodes(primaryView({ self: { loopAgeMs: 3000 } }), { "/liveness": 200 });
  await expectCodes(primaryView({ self: { loopAgeMs: 3001 } }), { "/liveness": 503 });
  await expectCodes(standbyView({ self: { loopAgeMs: 6000 } }), { "/liveness": 200 });
  await expectCodes(standbyView({ self: { loopAgeMs: 6001 } }), { "/liveness": 503 });
});

test("HEAD and OPTIONS give the status without a body", async () => {
  const app = createApp({ view: () => standbyView(), onRequestError: assert.fail });
  for (const method of ["HEAD", "OPTIONS"]) {
    for (const [path, code] of [
      ["/replica", 200],
      ["/primary", 503],
      ["/", 503],
    ] as const) {
      const response = await app.request(path, { method });
      assert.equal(response.status, code, `${method} ${path}`);
      assert.equal(await response.text(), "");
    }
  }
});

test("a bad parameter is refused with 400 and says what is wrong", async () => {
  const app = createApp({ view: () => standbyView(), onRequestError: assert.fail });
  for (const [query, words] of [
    ["lag=ten", /"lag": "ten"; expected .* 10MB/],
    ["lag=", /expected a number of bytes/],
    ["lag=-1", /expected a number of bytes/],
    ["lag=10XB", /expected a number of bytes/],
    ["lag=999999999999999TB", /expected a number of bytes/],
    ["lag=1&lag=2", /"lag" is specified twice/],
    ["lagg=10MB", /unrecognized parameter "lagg"/],
    ["replication_state=up", /expected "streaming"/],
    ["mode=fast", /expected "apply" or "write"/],
  ] as const) {
    const response = await app.request(`/replica?${query}`);
    assert.equal(response.status, 400, query);
    const body = (await response.json()) as { message: string };
    assert.match(body.message, words);
  }
});

test("an unknown path is 404 with the list of paths", async () => {
  const app = createApp({ view: () => standbyView(), onRequestError: assert.fail });
  const response = await app.request("/nothing");
  assert.equal(response.status, 404);
  const body = (await response.json()) as { paths: string[] };
  assert.ok(body.paths.includes("/primary") && body.paths.includes("/metrics"));
});

test("/quorum matches a standby whose confirmation counts, and /sync only one that has every commit", async () => {
  const standby = (syncState: "quorum" | "async", acks: number, quorum = true) =>
    standbyView({
      members: [fakeMember(1, "a"), fakeMember(2, "b", { syncState }), fakeMember(3, "c", { syncState: "quorum" })],
      syncSet: { members: [1, 2, 3], acks },
      quorum,
    });
  const synchronous = ["/sync", "/synchronous", "/read-only-sync", "/read-only-synchronous"];
  for (const path of [...synchronous, "/quorum", "/read-only-quorum"]) {
    const ifReplaceable = synchronous.includes(path) ? 503 : 200;
    assert.equal(await status(standby("quorum", 2), path), 200, path);
    assert.equal(await status(standby("quorum", 1), path), ifReplaceable, path);
    assert.equal(await status(standby("quorum", 2, false), path), ifReplaceable, path);
    assert.equal(await status(standby("async", 2), path), 503, path);
    assert.equal(await status(primaryView(), path), path.startsWith("/read-only") ? 200 : 503, path);
  }
});

test("legacy paths and standby-cluster paths are answered", async () => {
  await expectCodes(primaryView(), { "/master": 200, "/standby-leader": 503, "/standby_leader": 503 });
  await expectCodes(standbyView(), { "/master": 503, "/standby-leader": 503, "/standby_leader": 503 });
});

test("a method that is not offered is refused with 405", async () => {
  const app = createApp({ view: () => standbyView(), onRequestError: assert.fail });
  const wrong = await app.request("/primary", { method: "DELETE" });
  assert.equal(wrong.status, 405);
  assert.equal(wrong.headers.get("Allow"), "GET, HEAD, OPTIONS");
});

test("an internal error returns 500 and is logged but not shown to the client", async () => {
  const problems: string[] = [];
  const app = createApp({
    view: () => {
      throw new Error("secret detail");
    },
    onRequestError: (text) => problems.push(text),
  });
  const response = await app.request("/primary");
  assert.equal(response.status, 500);
  assert.doesNotMatch(await response.text(), /secret detail/);
  assert.match(problems.join(), /GET \/primary: secret detail/);
});

test("a node that lacks a volume receives no reads, but a primary still receives writes", async () => {
  const incomplete = (view: NodeView): NodeView => ({ ...view, self: { ...view.self, incomplete: true } });
  const noReads = { "/replica": 503, "/read-only": 503, "/async": 503, "/readiness": 503, "/health": 200 };
  await expectCodes(incomplete(standbyView()), noReads);
  await expectCodes(incomplete(primaryView()), { ...noReads, "/primary": 200 });
});

test("a standby whose indexes can miss rows is offered for no reads, but does not hold up a rolling update", async () => {
  const mismatches = [findingOf({ sortsDifferently: true }, warning("collation", "b", "b sorts differently", ""))];
  const view = standbyView({ members: [fakeMember(1, "a"), fakeMember(2, "b", { mismatches })] });
  await expectCodes(view, { "/replica": 503, "/read-only": 503, "/async": 503, "/readiness": 200 });
});
