/** What `demo --failover` tells its reader: each failure before it is caused, and then what the client saw. */

import { CliError, exitCodes } from "../errors.js";
import type { Terminal } from "../output/terminal.js";
import type { DemoCluster } from "./demo-cluster.js";
import { runHostLossRound } from "./demo-failover.js";

/** The second failure shows that the cluster is whole again after the first. */
const titles = ["The primary's host is lost", "The new primary's host is lost too"];

/**
 * Causes the failures one after another. `signal` takes effect between two of them.
 * @throws Error that says which check failed
 */
export async function tellFailovers(cluster: DemoCluster, terminal: Terminal, signal: AbortSignal): Promise<void> {
  terminal.print(`\nA client inserts rows while the demo causes ${titles.length} failures.`);
  for (const [index, title] of titles.entries()) {
    if (signal.aborted) throw interruption();
    const { name } = await cluster.waitForPrimary(cluster.nodes.map((node) => node.name));
    terminal.print(`\n${terminal.colors.bold(`${index + 1}. ${title}`)}`);
    terminal.print(`   The demo blocks replication, tries to commit on ${name}, and kills all its processes.`);
    const { steps, lost, acknowledged, to } = await runHostLossRound(cluster);
    for (const { afterMs, text } of steps) terminal.print(`${`+${afterMs.toFixed(0)} ms`.padStart(13)}  ${text}`);
    if (lost > 0) throw new Error(`${lost} of ${acknowledged} acknowledged commits are missing on ${to}`);
    terminal.print(
      `   All ${acknowledged} acknowledged commits are on ${to}. The blocked commit was never acknowledged.`,
    );
  }
  terminal.print(
    "\nA host that falls silent, instead of refusing connections as here, also gets pg_replica.failover_delay to return.",
  );
  terminal.print("All checks passed: writes came back after each failure, and no acknowledged commit was lost.");
}

export function interruption(): CliError {
  return new CliError(
    "interrupted",
    "the demo was interrupted before it had finished its checks",
    "",
    exitCodes.failed,
  );
}
