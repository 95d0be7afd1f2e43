/** The history for anonymous readers. */

import type { HistoryEntry } from "../../control/state/control-state.js";
import type { Command } from "../../control/state/entries.js";
import { canceledByOperator } from "../../control/state/history-texts.js";
import type { Token } from "../../control/values/token.js";
import { cached, each, fields, hidden, shown } from "../allow-list.js";

export const anonymousToken = fields<Token>({ term: shown, index: shown });

/** The kinds whose texts consist of our own words, the names of nodes and clusters, times and WAL positions. */
const harmlessKinds: ReadonlySet<string> = new Set([
  "addMember",
  "amendRecruit",
  "begin",
  "beginSetChange",
  "bootstrap",
  "claimRestart",
  "demoteCluster",
  "durabilityMode",
  "grant",
  "handover",
  "maintenance",
  "marked",
  "opened",
  "pause",
  "permitRestart",
  "promote",
  "raiseProtocol",
  "removeMember",
  "schedule",
  "settings",
  "settleSetChange",
  "standbyLeader",
  "startScheduled",
  "stopCluster",
  "unschedule",
  "updateMember",
  "upstreamTimeline",
] satisfies Array<Command["type"]>);

const details = 'Run "pg_replica history" for the details.';

/** Any other text is written anew. To cut it short would rely on its wording. */
function anonymousText(text: string, { kind, node, fact }: HistoryEntry): string {
  if (harmlessKinds.has(kind) || fact?.kind === "outage") return text;
  if (fact?.kind === "canceledByOperator") return canceledByOperator;
  if (fact?.kind === "drainTimeout") return `The switchover was canceled because the drain timed out. ${details}`;
  if (kind === "cancelHandover") return `The switchover was canceled. ${details}`;
  return kind === "release" ? `Node ${node} gave up the role of primary.` : details;
}

export const anonymousHistory = cached(
  each<HistoryEntry>({
    index: shown,
    atMs: shown,
    kind: shown,
    token: anonymousToken,
    node: shown,
    text: anonymousText,
    loss: hidden,
    fact: ({ kind }) => (kind === "outage" ? { kind } : undefined),
  }),
);
