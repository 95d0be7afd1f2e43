// Every finding reaches the operator, whatever its check is called.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import pc from "picocolors";
import { parse } from "yaml";
import { showCluster } from "../../../src/cli/cluster-output.js";
import { type Diagnosis, diagnose } from "../../../src/control/diagnosis/diagnosis.js";
import { memberViews } from "../../../src/control/diagnosis/view.js";
import { type Heard, hear } from "../../../src/control/peers/heard.js";
import { type Finding, warning } from "../../../src/control/values/findings.js";
import { renderMetrics } from "../../../src/http/metrics.js";
import { pageState } from "../../../src/http/page-model.js";
import { parseFindings } from "../../../src/transport/schemas.js";
import { gossip, steadyCluster } from "../control/fixtures.js";
import { fakeMember, primaryView, standbyView } from "./fake-view.js";

const colors = pc.createColors(false);

/** Node b as the others see it, after it has received nothing for a minute or has merely gossiped `findings`. */
function heardOfB(findings: readonly Finding[], writeLsn = "0/200") {
  const { state, first: token } = steadyCluster();
  const all = new Map<number, Heard>();
  for (const atMs of [0, 1000, 60_000]) {
    all.set(1, hear(gossip(1, { role: "primary", token, writeLsn }), 1, all, atMs));
    all.set(2, hear(gossip(2, { token, readiness: { findings, hbaRevision: 1 } }), 2, all, atMs));
  }
  return memberViews(state, null, all, 60_000)[1] ?? assert.fail();
}

const b = heardOfB([
  { ...warning("node", "x", "first problem", "Fix it."), check: "novel" },
  { ...warning("node", "y", "second problem", "Fix it."), check: "novel" },
]);
const c = fakeMember(3, "c", { tags: { ...b.tags, replicatefrom: "gone" } });
const view = primaryView({ members: [fakeMember(1, "a"), { ...b, raftRole: "voter" }, c] });

test("the findings of a member and of the cluster are in doctor, list and the page", () => {
  const problems = (findings: ReadonlyArray<Pick<Diagnosis, "problem">> = []) => findings.map(({ problem }) => problem);
  const expected = problems(diagnose(view));
  assert.match(expected.join(), /replicatefrom=gone.*first problem.*second problem/);
  for (const problem of expected) assert(showCluster(view, { format: "pretty", colors }).includes(problem), problem);
  assert.deepEqual(problems(JSON.parse(showCluster(view, { format: "json", colors })).findings), expected);
  assert.deepEqual(problems(pageState(view, false).readiness.findings), expected);
});

test("a finding that repeats part of an access rule does so in doctor, but not in the page's events", () => {
  const finding = {
    ...warning("pooler", "web", "refuses 10.9.0.0/16", "Replace ident."),
    publicProblem: "refuses some",
  };
  const withRule = primaryView({ members: [fakeMember(1, "a"), heardOfB(parseFindings([finding]))] });
  assert.match(JSON.stringify(diagnose(withRule)), /10\.9\.0\.0.*Replace ident/);
  const page = JSON.stringify(pageState(withRule, false));
  assert.match(page, /refuses some/);
  assert.doesNotMatch(page, /10\.9\.0\.0|ident/);
});

test("a stall that a standby reports itself is not shown a second time", () => {
  const own = warning("streaming", "WAL receiver", "it has received no WAL", "Fix it.");
  assert.deepEqual(
    heardOfB([], "0/900").mismatches?.map(({ check }) => check),
    ["streaming"],
  );
  assert.equal(heardOfB([own], "0/900").mismatches, undefined);
});

test("the findings metric counts by member, check and level, and has no sample without a finding", async () => {
  const samples = (text: string) => text.split("\n").filter((line) => line.startsWith("pg_replica_findings"));
  assert.deepEqual(samples(await renderMetrics(view)), [
    'pg_replica_findings{cluster="6b1c",node="a",member="",check="topology",level="warning"} 1',
    'pg_replica_findings{cluster="6b1c",node="a",member="b",check="novel",level="warning"} 2',
  ]);
  assert.deepEqual(samples(await renderMetrics(primaryView())), []);
  assert.deepEqual(samples(await renderMetrics({ ...view, self: { ...view.self, state: "removed" } })), []);
});

test("a delayed standby exports its delay, which silences the lag alert", async () => {
  const text = await renderMetrics(standbyView({ self: { replayDelayMs: 3_600_000 } }));
  assert.match(text, /^pg_replica_replay_delay_seconds\S+ 3600$/m);
});

/** The alerts whose selector on the findings metric matches these labels. */
function alertsFor(labels: Record<string, string>): string[] {
  const file = readFileSync(new URL("../../../../packaging/grafana/alerts.yaml", import.meta.url), "utf8");
  const rules: Array<{ alert: string; expr: string }> = parse(file).groups[0].rules;
  const selects = (selector: string) =>
    [...selector.matchAll(/(\w+)(=~|!~|=)"(.*?)"/g)].every(
      ([, name = "", operator, value]) => new RegExp(`^(?:${value})$`).test(labels[name] ?? "") === (operator !== "!~"),
    );
  return rules.flatMap(({ alert, expr }) => {
    const selector = /pg_replica_findings\{(.*?)\}/.exec(expr)?.[1];
    return selector !== undefined && selects(selector) ? [alert] : [];
  });
}

test("a finding of any check and level raises exactly one alert", () => {
  assert.deepEqual(alertsFor({ check: "novel", level: "error" }), ["PgReplicaReadinessErrors"]);
  assert.deepEqual(alertsFor({ check: "novel", level: "warning" }), ["PgReplicaReadinessWarnings"]);
  assert.deepEqual(alertsFor({ check: "novel", level: "unknown" }), ["PgReplicaReadinessUnknown"]);
  assert.deepEqual(alertsFor({ check: "loss", level: "warning" }), ["PgReplicaCommitsLost"]);
  assert.deepEqual(alertsFor({ check: "copies", level: "warning" }), ["PgReplicaSingleCopy"]);
  assert.deepEqual(alertsFor({ check: "failover", level: "warning" }), [], "planned work, which has its own rules");
  for (const check of ["streaming", "replay", "archiver", "slotsync"]) {
    for (const level of ["error", "warning"]) assert.deepEqual(alertsFor({ check, level }), ["PgReplicaStalled"]);
  }
});

test("a single copy is in the metrics and on the page, but raises an alert only if it was not chosen", async () => {
  const shown = async (changes: Parameters<typeof primaryView>[0]) => {
    const view = primaryView(changes);
    const metrics = await renderMetrics(view);
    const { verdicts, note } = pageState(view, false).readiness;
    return {
      copies: /^pg_replica_commit_copies\S+ (\d+)$/m.exec(metrics)?.[1],
      alerts: diagnose(view).some(({ check, level }) => alertsFor({ check, level }).includes("PgReplicaSingleCopy")),
      page: [...verdicts.map(({ text }) => text), note ?? ""].join("\n").match(/only one copy: .*/g),
    };
  };
  const quorum = (members: number[], acks: number) => ({ synchronous: "quorum", syncSet: { members, acks } }) as const;
  assert.deepEqual(await shown(quorum([2, 3], 1)), { copies: "2", alerts: false, page: null });
  assert.deepEqual(await shown(quorum([], 0)), {
    copies: "1",
    alerts: true,
    page: ["only one copy: b and c do not confirm them."],
  });
  assert.deepEqual(await shown({ synchronous: "async" }), {
    copies: "1",
    alerts: false,
    page: ["only one copy: the cluster is in asynchronous mode."],
  });
  assert.deepEqual(await shown({ ...quorum([], 0), members: [fakeMember(1, "a")] }), {
    copies: "1",
    alerts: false,
    page: ["only one copy: the cluster has no standby."],
  });
  assert.deepEqual(await shown({ ...quorum([], 0), quorum: false }), { copies: undefined, alerts: false, page: null });
});
