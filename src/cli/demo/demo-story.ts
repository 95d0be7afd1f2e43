/** What `demo --failover` tells its reader: each failure before it is caused, and then what the client saw. */

import { CliError, exitCodes } from "../errors.js";
import type { Terminal } from "../output/terminal.js";
import type { DemoCluster } from "./demo-cluster.js";
import { enableQuorumMode, type FailoverResult, runCrashRound, runHostLossRound } from "./demo-failover.js";

interface Chapter {
  readonly title: string;
  /** Says what the demo is about to do to the primary, which has this name. */
  readonly plan: (primary: string) => string;
  readonly run: (cluster: DemoCluster) => Promise<FailoverResult>;
  /** Explains the number of lost commits. */
  readonly outcome: (result: FailoverResult) => string;
}

const crash: Chapter = {
  title: "PostgreSQL crashes",
  plan: (primary) => `The demo blocks replication, commits on ${primary}, and kills its postmaster.`,
  run: runCrashRound,
  outcome: ({ from, to }) =>
    from === to
      ? `${from} recovered the last commits from its own disk.`
      : `${to} fetched the last commits from the disk of ${from}.`,
};

const asyncHostLoss: Chapter = {
  title: "A host is lost, in asynchronous mode",
  plan: (primary) =>
    `To lose commits on purpose, the demo blocks replication, commits on ${primary}, and kills all its processes.`,
  run: (cluster) => runHostLossRound(cluster, "async"),
  outcome: () => "In this mode, a commit does not wait for a standby.",
};

const quorumHostLoss: Chapter = {
  title: "A host is lost, in quorum mode",
  plan: (primary) => `The demo blocks replication, tries to commit on ${primary}, and kills all its processes.`,
  run: (cluster) => runHostLossRound(cluster, "quorum"),
  outcome: () => "The blocked commit waited for a standby, and was never acknowledged.",
};

const afterModeChange: Chapter = {
  ...quorumHostLoss,
  plan: (primary) =>
    `The demo runs "pg_replica config set pg_replica.synchronous=quorum", and does the same to ${primary}.`,
  run: (cluster) => enableQuorumMode(cluster).then(() => quorumHostLoss.run(cluster)),
};

/**
 * Causes the failures one after another. `signal` takes effect between two of them.
 * @throws Error that says which check failed
 */
export async function tellFailovers(
  cluster: DemoCluster,
  isQuorum: boolean,
  terminal: Terminal,
  signal: AbortSignal,
): Promise<void> {
  const chapters = isQuorum ? [quorumHostLoss, quorumHostLoss] : [crash, asyncHostLoss, afterModeChange];
  terminal.print(`\nA client inserts rows while the demo causes ${chapters.length} failures.`);
  for (const [index, { title, plan, run, outcome }] of chapters.entries()) {
    if (signal.aborted) throw interruption();
    const { name } = await cluster.waitForPrimary(cluster.nodes.map((node) => node.name));
    terminal.print(`\n${terminal.colors.bold(`${index + 1}. ${title}`)}\n   ${plan(name)}`);
    const result = await run(cluster);
    const { steps, lost, acknowledged } = result;
    for (const { afterMs, text } of steps) terminal.print(`${`+${afterMs.toFixed(0)} ms`.padStart(13)}  ${text}`);
    terminal.print(`   Lost: ${lost} of ${acknowledged} acknowledged commits. ${outcome(result)}`);
  }
  terminal.print(
    "\nA host that falls silent, instead of refusing connections as here, also gets pg_replica.failover_delay to return.",
  );
  terminal.print(
    "All checks passed: writes came back after each failure, and quorum mode lost no acknowledged commit.",
  );
}

export function interruption(): CliError {
  return new CliError(
    "interrupted",
    "the demo was interrupted before it had finished its checks",
    "",
    exitCodes.failed,
  );
}
