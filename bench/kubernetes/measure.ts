/** Runs a scenario under pgbench. Other clients record their commits, through the Service and on each pod. */
import { ClusterWriter, prepareTable } from "../../src/cli/demo/cluster-writer.js";
import { Pgbench } from "../../test/clients/pgbench.js";
import { waitFor } from "../../test/harness/wait.js";
import { SessionWriter } from "../../test/support/session-writer.js";
import { note } from "../lib/run.js";
import { countOverlaps } from "../sites/stage.js";
import { podName, type Release, timeoutMs } from "./release.js";
import type { Scenario } from "./scenarios.js";

export interface ScenarioResult {
  readonly planned: boolean;
  readonly synchronous: string;
  /** Of pgbench, whose clients stop at their first error. */
  readonly transactions: number;
  readonly clientErrors: number;
  readonly acknowledged: number;
  readonly lost: number;
  readonly overlaps: number;
  readonly promotions: number;
  /** Between two commits through the Service. */
  readonly longestGapMs: number;
  readonly seconds: number;
}

export const load = { clients: 8, rate: 50 };
const pauseMs = 50;
const idsPerWriter = 1_000_000_000;

async function modeOf(release: Release): Promise<string> {
  const [row] = await release.query<{ synchronous: string }>(release.primary, "SELECT * FROM pg_replica.status()");
  return row?.synchronous ?? "";
}

export async function measure(release: Release, scenario: Scenario, bindir: string): Promise<ScenarioResult> {
  await waitFor("quorum mode", async () => (await modeOf(release)) === "quorum", timeoutMs, 500);
  const synchronous = await modeOf(release);
  const table = `writes_${Date.now()}`;
  await prepareTable(release.service, table);
  const servers = [{ name: "service", config: release.service }];
  const returning = "(pg_replica.lease()).token";
  const client = new ClusterWriter({ table, servers, returning, pauseMs, retryMs: 250, attemptTimeoutMs: 10_000 });
  const direct = [0, 1, 2].map(podName).map((server, at) => {
    // The standbys' refusals would fill their logs.
    const config = Object.assign(release.server(server), { options: "-c log_min_messages=fatal" });
    return new SessionWriter({ server, config, table, pauseMs, firstId: (at + 1) * idsPerWriter });
  });
  const writers = [client, ...direct];
  const waitForCommits = async (counts: (token: string | null, sentMs: number) => boolean): Promise<void> => {
    const found = () => client.acknowledged.filter(({ returned, sentMs }) => counts(returned, sentMs)).length;
    await waitFor("commits through the Service", () => found() >= 40 || client.describe(), timeoutMs, 250);
  };

  const startedMs = performance.now();
  const pgbench = Pgbench.start(bindir, release.service, load.clients, load.rate);
  for (const writer of writers) writer.start();
  await Promise.all([pgbench.commitsFor(2), waitForCommits(() => true)]);
  const before = client.last?.returned;
  await scenario.run(release, () => waitForCommits((token) => token !== before));
  await release.waitForHealthy();
  const healthyMs = performance.now();
  await Promise.all([scenario.isPlanned && pgbench.commitsFor(2), waitForCommits((_, sentMs) => sentMs > healthyMs)]);
  const [{ transactions, errors }] = await Promise.all([pgbench.stop(), ...writers.map((writer) => writer.stop())]);
  if (scenario.isPlanned) for (const error of errors) note(error);

  const writes = [
    ...client.acknowledged.map((one) => ({ ...one, token: one.returned ?? "" })),
    ...direct.flatMap((one) => one.acknowledged),
  ];
  const rows = await release.query<{ id: string }>(release.primary, `SELECT id FROM ${table}`);
  const present = new Set(rows.map(({ id }) => Number(id)));
  const gapsMs = client.acknowledged.map(({ ackedMs }, at, all) => ackedMs - (all[at - 1]?.ackedMs ?? ackedMs));
  return {
    planned: scenario.isPlanned,
    synchronous,
    transactions,
    clientErrors: errors.length,
    acknowledged: writes.length,
    lost: writes.filter(({ id }) => !present.has(id)).length,
    overlaps: countOverlaps(writes),
    promotions: new Set(writes.map(({ token }) => token)).size - 1,
    longestGapMs: Math.round(Math.max(...gapsMs)),
    seconds: Math.round((performance.now() - startedMs) / 1000),
  };
}
