/** `list`, `topology`, `watch`, `history`. */
import { setTimeout as sleep } from "node:timers/promises";
import { findAgent, readInformedView, readView, type TargetOptions } from "../client/agent-client.js";
import { showCluster, showHistory } from "../cluster-output.js";
import { errorLines } from "../errors.js";
import { parseFormat } from "../output/formats.js";
import type { Terminal } from "../output/terminal.js";

type Flags = TargetOptions & { readonly format?: string };

export interface ListOptions {
  readonly topology: boolean;
  /** The refresh interval, or null to show the output once. */
  readonly watchSeconds: number | null;
}

export async function runList(flags: Flags, options: ListOptions, terminal: Terminal): Promise<void> {
  const format = parseFormat(flags.format ?? "pretty");
  const show = async (): Promise<string> => {
    const agent = await findAgent(flags);
    const view = await readInformedView(agent);
    const text = showCluster(view, { format, colors: terminal.colors, topology: options.topology });
    if (agent.remote && format === "pretty") return `${text}\n (answered by ${view.self.name} at ${agent.where})`;
    return text;
  };
  if (options.watchSeconds === null) {
    terminal.print(await show());
    return;
  }
  // This runs until SIGINT. Errors do not end it, because the user may be waiting for the node to return.
  for (;;) {
    const text = await show().catch((error: unknown) => errorLines(error).trimEnd());
    terminal.clear();
    terminal.print(text);
    await sleep(options.watchSeconds * 1000);
  }
}

export async function runHistory(flags: Flags, terminal: Terminal): Promise<void> {
  const format = parseFormat(flags.format ?? "pretty");
  terminal.print(showHistory(await readView(await findAgent(flags)), format));
}
