import assert from "node:assert/strict";
import { test } from "node:test";
import type { NodeView } from "../../../src/control/view/node-view.js";
import { clusterBody, historyBody, nodeBody } from "../../../src/http/bodies.js";
import { createApp } from "./app.js";
import { fakeMember, primaryView, standbyView } from "./fake-view.js";

test("/primary carries the fencing token", async () => {
  const app = createApp({ view: () => primaryView(), onRequestError: assert.fail });
  const body = (await (await app.request("/primary")).json()) as Record<string, unknown>;
  assert.equal(body.token, "4.17");
  assert.equal(body.writable, true);
});

test("/patroni has Patroni's keys on a primary and on a replica", () => {
  const primary = nodeBody(primaryView());
  assert.equal(primary.state, "running");
  assert.equal(primary.role, "primary");
  assert.equal(primary.server_version, 150018);
  assert.deepEqual(primary.xlog, { location: 0x3000148 });
  assert.deepEqual(primary.patroni, { version: "4.1.0", scope: "6b1c", name: "a" });
  assert.deepEqual(primary.pg_replica, { version: "0.10.0" });
  assert.equal(primary.database_system_identifier, "7300000000000000001");
  assert.equal(primary.cluster_unlocked, false);
  const replica = nodeBody(standbyView());
  assert.equal(replica.role, "replica");
  assert.deepEqual([replica.state, replica.replication_state], ["running", "streaming"]);
  assert.deepEqual(replica.xlog, {
    received_location: 0x3000148,
    replayed_location: 0x3000138,
    replayed_timestamp: null,
    paused: false,
  });
});

test("/patroni has the key quorum_standby only on a standby that confirms commits", () => {
  const withSync = (syncState: "quorum" | "async") =>
    nodeBody(standbyView({ members: [fakeMember(1, "a"), fakeMember(2, "b", { syncState })] }));
  assert.equal(withSync("quorum").quorum_standby, true);
  for (const body of [withSync("async"), nodeBody(primaryView())]) {
    assert.deepEqual(
      Object.keys(body).filter((key) => key.endsWith("_standby")),
      [],
    );
  }
});

test("/cluster says that a standby is in archive recovery only if it reads an archive", () => {
  const members = [
    fakeMember(2, "b", { state: "in recovery" }),
    fakeMember(3, "c", { state: "in recovery", readsArchive: true }),
    fakeMember(4, "d", { state: "streaming", readsArchive: true }),
  ];
  const states = (view: NodeView) => (clusterBody(view).members as Array<{ state: string }>).map(({ state }) => state);
  assert.deepEqual(states(primaryView({ members })), ["in recovery", "in archive recovery", "streaming"]);
  const standbyCluster = {
    leader: "b",
    hosts: [],
    slot: null,
    readsArchive: true,
    handedOver: null,
    wantsQuorum: false,
  };
  assert.equal(states(standbyView({ members, standbyCluster }))[0], "in archive recovery");
});

test("/cluster has the key timeline for a member that has reported none", () => {
  const members = [fakeMember(2, "b", { state: "unreachable", timeline: null })];
  assert.match(JSON.stringify(clusterBody(primaryView({ members }))), /"timeline":null/);
});

test("a path may begin with several slashes, and a change still needs the token", async () => {
  const app = createApp({ view: () => primaryView(), onRequestError: assert.fail });
  const status = async (path: string, method = "GET") => (await app.request(`http://a${path}`, { method })).status;
  for (const path of ["//", "//leader", "//leader/", "//cluster"]) assert.equal(await status(path), 200, path);
  assert.equal(await status("//replica?lag=1MB"), 503);
  assert.equal(await status("//pause", "POST"), 403);
});

test("/cluster lists members with Patroni's roles and an unknown lag as unknown", () => {
  const members = [fakeMember(1, "a"), fakeMember(2, "b"), fakeMember(3, "c", { lsn: null, lagBytes: null })];
  const body = clusterBody(primaryView({ members, paused: true })) as {
    members: Array<Record<string, unknown>>;
    pause: boolean;
    scope: string;
  };
  assert.deepEqual(
    body.members.map((member) => [member.name, member.role, member.lag]),
    [
      ["a", "leader", undefined],
      ["b", "replica", 16],
      ["c", "replica", "unknown"],
    ],
  );
  assert.equal(body.pause, true);
  assert.equal(body.scope, "6b1c");
});

test("/cluster reports when each member was last seen", () => {
  const members = [fakeMember(1, "a", { lastSeenMs: 0 }), fakeMember(2, "b", { lastSeenMs: null })];
  const body = clusterBody(primaryView({ members }), 1_700_000_000_000) as {
    members: Array<{ last_seen: string | null }>;
  };
  assert.deepEqual(
    body.members.map((member) => member.last_seen),
    ["2023-11-14T22:13:20.000Z", null],
  );
});

test("/history has a row for each promotion", () => {
  assert.deepEqual(historyBody(primaryView()), [
    [2, 0x3000100, "a is open for writes.", "2023-11-14T22:15:00.000Z", "a"],
  ]);
});
