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

/** The checks whose findings can quote a parameter's value or a repository, and what each is about. */
const quotingChecks = new Map<string, string>([
  ["archive", "the WAL archive"],
  ["archiver", "archiving"],
  ["backup", "backups"],
  ["config", "the configuration"],
  ["configuration", "the configuration"],
  ["crash", "the time allowed for crash recovery"],
  ["hooks", "a hook"],
  ["lag", "the limit on a failover's lag"],
  ["memory", "the memory settings"],
  ["pools", "the size of the pools"],
  ["repair", "a repaired configuration file"],
  ["resources", "the limits on slots, WAL senders or workers"],
  ["restart", "the next start of the server"],
  ["settings", "a setting"],
  ["upstream", "the upstream"],
  ["workers", "the background workers"],
] satisfies Array<[CheckName, string]>);

/** Keeps the subject, which is at most a parameter's name. The diagnosis, and so the metrics, depend on it. */
function anonymousFinding(finding: Finding): Finding {
  const topic = quotingChecks.get(finding.check);
  if (topic === undefined) return finding;
  return { ...finding, publicProblem: finding.publicProblem ?? `there is a problem with ${topic}` };
}
