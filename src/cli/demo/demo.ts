/** `demo`: a real cluster on this machine, shown live until Ctrl-C. */

import { mkdtemp } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { describeError } from "../../control/errors.js";
import { showCluster } from "../cluster-output.js";
import type { Terminal } from "../output/terminal.js";
import { createDemoCluster, type DemoCluster } from "./demo-cluster.js";
import { describeRound, runCrashRound, runFailoverRounds } from "./demo-failover.js";

export interface DemoFlags {
  readonly directory?: string;
  readonly bindir?: string;
  /** Kill primaries and check the guarantees, instead of displaying the cluster. */
  readonly failover?: boolean;
  /** With `pg_replica.synchronous = quorum`. */
  readonly quorum?: boolean;
}

const refreshMs = 1000;

export async function runDemo(flags: DemoFlags, terminal: Terminal): Promise<void> {
  const stop = new AbortController();
  const onSignal = () => stop.abort();
  process.on("SIGINT", onSignal).on("SIGTERM", onSignal);
  const directory = flags.directory ?? (await mkdtemp(join(tmpdir(), "pg_replica-demo-")));
  const cluster = await createDemoCluster({
    directory,
    bindir: flags.bindir,
    settings: { "pg_replica.synchronous": flags.quorum === true ? "quorum" : "async" },
    onStep: (text) => terminal.note(text),
  });
  try {
    await untilStopped(cluster.start(), stop.signal);
    if (flags.failover === true) {
      await showFailovers(cluster, terminal, flags.quorum === true);
      return;
    }
    while (!stop.signal.aborted) {
      const text = await describe(cluster, terminal);
      terminal.clear();
      terminal.print(text);
      await sleep(refreshMs, undefined, { signal: stop.signal }).catch(() => undefined);
    }
  } finally {
    terminal.note("stopping the servers");
    await (flags.directory === undefined ? cluster.destroy() : cluster.stop());
    process.off("SIGINT", onSignal).off("SIGTERM", onSignal);
  }
}

/** The second round kills the node that the first one promoted. */
async function showFailovers(cluster: DemoCluster, terminal: Terminal, quorum: boolean): Promise<void> {
  terminal.print(await describe(cluster, terminal));
  if (!quorum) terminal.print(`\n${describeRound(await runCrashRound(cluster))}`);
  await runFailoverRounds(cluster, 2, (result) => terminal.print(`\n${describeRound(result)}`), { quorum });
  terminal.print(`\n${await describe(cluster, terminal)}`);
  terminal.print("\nAll checks passed in both failovers.");
}

/** Waits for `work`, but returns early after Ctrl-C. */
async function untilStopped(work: Promise<void>, signal: AbortSignal): Promise<void> {
  const stopped = new Promise<void>((resolve) => signal.addEventListener("abort", () => resolve(), { once: true }));
  // Stopping the cluster makes an unfinished start fail.
  work.catch(() => undefined);
  await Promise.race([work, stopped]);
}

async function describe(cluster: DemoCluster, terminal: Terminal): Promise<string> {
  const problems: string[] = [];
  for (const node of cluster.nodes) {
    try {
      const view = await node.view();
      const table = showCluster(view, { format: "pretty", colors: terminal.colors });
      return `${table}\n\n psql '${cluster.connectionString()}'\n Ctrl-C stops the servers and removes them.`;
    } catch (error) {
      problems.push(`${node.name}: ${describeError(error)}`);
    }
  }
  return `no agent is responding:\n${problems.join("\n")}`;
}
