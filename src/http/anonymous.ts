/**
 * What a reader who has not authenticated may see: the cluster's state, without parameters, the location of a repository
 * or operators' login names. A text that can quote a tool or a file is cut or replaced, because it can contain any of these.
 */

import { updateUser } from "../control/server/updates.js";
import type { ConfigDocument } from "../control/state/config.js";
import type { HistoryEntry } from "../control/state/control-state.js";
import { definitionOf } from "../control/state/operations/kinds.js";
import type { Operation } from "../control/state/operations/record.js";
import type { CheckName, Finding } from "../control/values/findings.js";
import { eventTitle } from "../control/view/event-titles.js";
import type { NodeView } from "../control/view/node-view.js";
import { httpFeatures } from "./features.js";

export function anonymousView(view: NodeView): NodeView {
  return {
    ...view,
    ...httpFeatures.merge((feature) => feature.anonymous?.(view)),
    history: anonymousHistory(view.history),
    ...(view.operations && { operations: view.operations.map(anonymousOperation) }),
    members: view.members.map((member) => ({
      ...member,
      ...(member.findings && { findings: member.findings.map(anonymousFinding) }),
    })),
  };
}

/** Keeps the sections that describe the cluster, so that a feature's new section is hidden by default. */
export function anonymousDocument({ name, slots, sites, quorum }: ConfigDocument): ConfigDocument {
  return { ...(name && { name }), ...(slots && { slots }), ...(sites && { sites }), ...(quorum && { quorum }) };
}

/** A requester has the form "USER on node NAME". */
function anonymousRequester(requester: string): string {
  return requester.startsWith(`${updateUser} `)
    ? requester
    : requester.replace(/^.* on node /s, "an operator on node ");
}

function withoutRequester(text: string): string {
  return text.replace(/(?<=\bby ).*/s, anonymousRequester);
}

/** The event stream recognizes an unchanged history by its identity. */
const histories = new WeakMap<NodeView["history"], NodeView["history"]>();

function anonymousHistory(history: NodeView["history"]): NodeView["history"] {
  const shown = histories.get(history) ?? history.map((entry) => ({ ...entry, text: anonymousEvent(entry) }));
  histories.set(history, shown);
  return shown;
}

function anonymousEvent({ kind, text }: HistoryEntry): string {
  switch (kind) {
    case "setRepository":
    case "failBackupJob":
      return `${eventTitle(kind)}.`;
    case "startOperation":
    case "completeStep":
    case "abortOperation":
    case "dismissRotation":
      return withoutRequester(text.replace(/: .*/s, "."));
    case "notice":
      return text.replace(/(: | \().*/s, ".");
    default:
      return text;
  }
}

function anonymousOperation(operation: Operation): Operation {
  const { plan, requestedBy, canceledBy, reports, failure } = operation;
  // The steps that replace the database run backup tools. Any step's warning or failure can quote a finding or a log.
  const quotesTools = definitionOf(plan).stagesData === true;
  const details = 'see "pg_replica operation show"';
  return {
    ...operation,
    requestedBy: anonymousRequester(requestedBy),
    ...(canceledBy !== undefined && { canceledBy: anonymousRequester(canceledBy) }),
    reports: reports.map(({ messages, warnings }) => ({
      messages: quotesTools ? [] : messages.map(withoutRequester),
      warnings: warnings.length > 0 ? [details] : [],
    })),
    ...(failure && { failure: { ...failure, message: details, hint: "" } }),
  };
}

/**
 * The checks whose findings are known to name no parameter's value, repository or login name. Those of any other check are hidden,
 * including a check that only a newer node knows.
 */
const publicChecks: ReadonlySet<string> = new Set([
  "address",
  "clock",
  "collation",
  "compare",
  "copies",
  "drift",
  "failover",
  "feature",
  "generation",
  "latency",
  "link",
  "loss",
  "priority",
  "replay",
  "shutdown",
  "slots",
  "slotsync",
  "space",
  "speed",
  "storage",
  "streams",
  "topology",
  "unresponsive",
  "volume",
  "waiting",
] satisfies CheckName[]);

/** Keeps the subject, which is at most the name of a parameter or a file. The diagnosis depends on it. */
function anonymousFinding(finding: Finding): Finding {
  const { check, level, publicProblem } = finding;
  // The reason why a check could not run can be any error.
  const hasRun = level !== "unknown";
  if ((hasRun && publicChecks.has(check)) || publicProblem !== undefined) return finding;
  const outcome = hasRun ? "has found a problem" : "has no result";
  return { ...finding, publicProblem: `the check "${check}" ${outcome}` };
}
