/** `demo`: a real cluster on this machine, shown live until Ctrl-C or put through failures. */

import { mkdtemp } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { describeError } from "../../control/errors.js";
import { showCluster } from "../cluster-output.js";
import type { Terminal } from "../output/terminal.js";
import { createDemoCluster, type DemoCluster } from "./demo-cluster.js";
import { interruption, tellFailovers } from "./demo-story.js";

export interface DemoFlags {
  readonly directory?: string;
  readonly bindir?: string;
  /** Kill primaries and check the guarantees, instead of displaying the cluster. */
  readonly failover?: boolean;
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
    names: ["db1", "db2", "db3"],
    onStep: (text) => terminal.note(text),
  });
  try {
    await untilStopped(cluster.start(), stop.signal);
    if (flags.failover === true) {
      if (stop.signal.aborted) throw interruption();
      terminal.print(await describe(cluster, terminal));
      await tellFailovers(cluster, terminal, stop.signal);
      return;
    }
    const stopper = terminal.interactive ? "Ctrl-C" : `"kill ${process.pid}"`;
    const help = [
      ` Connect:     psql '${cluster.connectionString()}'`,
      ` ${stopper} stops the servers${flags.directory === undefined ? " and removes them" : ""}.`,
    ];
    while (!stop.signal.aborted) {
      const text = await describe(cluster, terminal);
      terminal.clear();
      terminal.print([text, ...help].join("\n"));
      await sleep(refreshMs, undefined, { signal: stop.signal }).catch(() => undefined);
    }
  } finally {
    terminal.note("stopping the servers");
    await (flags.directory === undefined ? cluster.destroy() : cluster.stop());
    process.off("SIGINT", onSignal).off("SIGTERM", onSignal);
  }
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
      return `${table}\n\n Status page: http://${node.address}:${node.httpPort}/`;
    } catch (error) {
      problems.push(`${node.name}: ${describeError(error)}`);
    }
  }
  return `no agent is responding:\n${problems.join("\n")}`;
}
