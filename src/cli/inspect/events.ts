/** `pg_replica events`: streams the cluster's history for other programs, one event per line. */

import { setTimeout as sleep } from "node:timers/promises";
import { historyRow } from "../../agent/commands/history-row.js";
import { describeError } from "../../control/errors.js";
import type { HistoryEntry } from "../../control/state/control-state.js";
import type { NodeView } from "../../control/view/node-view.js";
import { findAgent, readView, type TargetOptions } from "../client/agent-client.js";
import { CliError } from "../errors.js";
import { printable } from "../output/formats.js";
import type { Terminal } from "../output/terminal.js";

export interface EventOptions {
  readonly format: string;
  readonly follow: boolean;
  /** Show only events with a greater index. Null means all retained events, or only new ones with `follow`. */
  readonly since: number | null;
}

const pollMs = 250;

export async function runEvents(flags: TargetOptions, options: EventOptions, terminal: Terminal): Promise<void> {
  const show = formatter(options.format);
  const read = async () => readView(await findAgent(flags));
  const first = await read();
  const start = options.since ?? (options.follow ? newest(first) : 0);
  let seen = print(first, start, show, terminal);
  if (!options.follow) return;
  // This runs until SIGINT. Events that occur while the agent is down are printed when it returns.
  for (let problem = ""; ; await sleep(pollMs)) {
    try {
      seen = print(await read(), seen, show, terminal);
      problem = "";
    } catch (error) {
      const why = describeError(error);
      if (why !== problem) terminal.note(`${why}; trying again`);
      problem = why;
    }
  }
}

function newest(view: NodeView): number {
  return view.history.at(-1)?.index ?? 0;
}

/** @returns the index of the newest event printed */
function print(view: NodeView, seen: number, show: (entry: HistoryEntry) => string, terminal: Terminal): number {
  const fresh = view.history.filter(({ index }) => index > seen);
  for (const entry of fresh) terminal.print(show(entry));
  return fresh.at(-1)?.index ?? seen;
}

function formatter(format: string): (entry: HistoryEntry) => string {
  if (format === "json") return eventLine;
  if (format === "pretty")
    return ({ atMs, kind, text }) => `${new Date(atMs).toISOString()}  ${kind}: ${printable(text)}`;
  throw new CliError("bad-format", `invalid format for events: "${format}"`, "Use json or pretty.");
}

/** One line of JSON; the names are those of pg_replica.events. */
export function eventLine(entry: HistoryEntry): string {
  return JSON.stringify(historyRow(entry));
}
