import assert from "node:assert/strict";
import { test } from "node:test";
import { renderMetrics } from "../../../src/http/metrics.js";
import { primaryView, standbyView } from "./fake-view.js";

function sample(text: string, name: string): string | undefined {
  return text.split("\n").find((line) => line.startsWith(`${name}{`));
}

test("a primary's metrics carry values, base units and labels", async () => {
  const text = await renderMetrics(primaryView());
  assert.equal(sample(text, "pg_replica_writable"), 'pg_replica_writable{cluster="6b1c",node="a"} 1');
  assert.match(sample(text, "pg_replica_lease_remaining_seconds") ?? "", / 2\.5$/);
  assert.match(sample(text, "pg_replica_info") ?? "", /version="0\.10\.0",server_version="15\.18"\} 1$/);
  assert.match(text, /pg_replica_member_lag_bytes\{cluster="6b1c",node="a",member="b"\} 16/);
  for (const name of text.matchAll(/^# TYPE (\S+) gauge$/gm)) {
    assert.doesNotMatch(name[1] ?? "", /_(ms|kb|mb|total|count)$/, "a gauge in base units");
  }
});

test("lapses are counters, and absent if the library does not report them", async () => {
  const text = await renderMetrics(primaryView({ self: { lapses: { count: 0, totalMs: 1500, inLastHour: 0 } } }));
  assert.match(text, /^# TYPE pg_replica_lease_lapses_total counter$/m);
  assert.match(sample(text, "pg_replica_lease_lapses_total") ?? "", / 0$/);
  assert.match(sample(text, "pg_replica_lease_lapse_seconds_total") ?? "", / 1\.5$/);
  assert.doesNotMatch(await renderMetrics(primaryView()), /lease_lapse/);
});

test("Patroni's metrics are exported with the labels scope and name", async () => {
  const text = await renderMetrics(standbyView());
  assert.equal(sample(text, "patroni_replica"), 'patroni_replica{scope="6b1c",name="b"} 1');
  assert.equal(sample(text, "patroni_primary"), 'patroni_primary{scope="6b1c",name="b"} 0');
  assert.equal(sample(text, "patroni_postgres_streaming"), 'patroni_postgres_streaming{scope="6b1c",name="b"} 1');
  assert.match(sample(text, "patroni_xlog_received_location") ?? "", new RegExp(` ${0x3000148}$`));
  assert.match(sample(text, "patroni_version") ?? "", / 1000$/);
});

test("each part of the version has two digits in its number", async () => {
  for (const [version, number] of [
    ["0.9.0", 900],
    ["0.10.0", 1000],
    ["1.12.10", 11_210],
  ] as const) {
    const text = await renderMetrics(standbyView({ version }));
    assert.equal(sample(text, "patroni_version"), `patroni_version{scope="6b1c",name="b"} ${number}`);
  }
});

test("the server's state has Patroni's number", async () => {
  for (const [state, number] of [
    ["streaming", 5],
    ["starting", 6],
    ["stopping", 11],
    ["stopped", 12],
  ] as const) {
    const text = await renderMetrics(standbyView({ self: { state } }));
    assert.equal(sample(text, "patroni_postgres_state"), `patroni_postgres_state{scope="6b1c",name="b"} ${number}`);
  }
});

test("commits that wait for standbys can raise an alert", async () => {
  assert.match(sample(await renderMetrics(primaryView()), "pg_replica_waiting") ?? "", / 0$/);
  const text = await renderMetrics(primaryView({ waitingFor: "commits wait for 1 of b, c" }));
  assert.match(sample(text, "pg_replica_waiting") ?? "", / 1$/);
});

test("a node that was removed raises no alerts about its majority, the cluster, or a primary that it does not follow", async () => {
  const text = await renderMetrics(standbyView({ quorum: false, paused: true, self: { state: "removed" } }));
  for (const name of ["quorum", "paused", "waiting", "failover_in_progress", "member_maintenance"]) {
    assert.equal(sample(text, `pg_replica_${name}`), undefined, name);
  }
  assert.match(sample(text, "pg_replica_standby") ?? "", / 0$/);
});

test("a member's last contact is exported as a Unix time from the wall clock", async () => {
  const text = await renderMetrics(primaryView(), 1_700_000_001_500);
  assert.match(text, /^pg_replica_member_last_seen_timestamp_seconds\{[^}]*member="b"\} 1700000000$/m);
});

test("an unknown value has no sample, rather than 0", async () => {
  const text = await renderMetrics(standbyView({ self: { lagBytes: null, timeline: null } }));
  assert.equal(sample(text, "pg_replica_lag_bytes"), undefined);
  assert.equal(sample(text, "pg_replica_timeline"), undefined);
  assert.equal(sample(text, "pg_replica_lease_remaining_seconds"), undefined);
});

test("a scrape has no samples left over from the previous one", async () => {
  await renderMetrics(primaryView());
  assert.doesNotMatch(await renderMetrics(primaryView({ members: [] })), /member="b"/);
});

test("the start time is understood as PostgreSQL writes it", async () => {
  for (const postmasterStartTime of ["2026-01-02 03:04:05.5+00", "2026-01-02 08:34:05.5+05:30"]) {
    const text = await renderMetrics(primaryView({ self: { postmasterStartTime } }));
    assert.match(sample(text, "patroni_postmaster_start_time") ?? "", / 1767323045\.5$/);
  }
});

test("Patroni's timestamps are Unix times, and 0 before the first event", async () => {
  const known = await renderMetrics(
    standbyView({ self: { replayedCommitAtMs: 1_700_000_000_250, leaderSeenAtMs: 1_700_000_001_900 } }),
  );
  assert.match(sample(known, "patroni_xlog_replayed_timestamp") ?? "", / 1700000000\.25$/);
  assert.match(sample(known, "patroni_dcs_last_seen") ?? "", / 1700000001$/);
  const unknown = await renderMetrics(standbyView());
  for (const name of ["xlog_replayed_timestamp", "dcs_last_seen", "failsafe_mode_is_active"]) {
    assert.match(sample(unknown, `patroni_${name}`) ?? "", / 0$/, name);
  }
});
