/** Formats the output of `list`, `topology`, `history` and `uri`. */

import type { Colors } from "picocolors/types.js";
import { historyRow } from "../agent/commands/history-row.js";
import { type Diagnosis, diagnose } from "../control/diagnosis/diagnosis.js";
import { describeWritesInMinority } from "../control/diagnosis/minority.js";
import { describeOutlook, failoverOutlook } from "../control/diagnosis/outlook.js";
import { describeUnfinishedSwitchover } from "../control/diagnosis/switchover-timeline.js";
import { bracketed } from "../control/diagnosis/view.js";
import { isAboutSlowPrimary } from "../control/server/speed.js";
import { commitCopies, describeSingleCopy, singleCopy } from "../control/view/copies.js";
import { eventTitle } from "../control/view/event-titles.js";
import type { MemberView, NodeView } from "../control/view/node-view.js";
import { withAlignedPositions } from "../control/view/positions.js";
import {
  describeUpstream,
  healthyPrimary,
  leadingMember,
  standbyLeaderOf,
  whyNoQuorum,
} from "../control/view/progress.js";
import { idleRoleTitle } from "../control/view/roles.js";
import { replicationTree } from "../control/view/tree.js";
import { differingVersions, pendingChanges } from "../control/view/versions.js";
import { cliFeatures } from "./features.js";
import { type Cell, type Format, formatBytes, formatted, prettyTable, printable, type Rows } from "./output/formats.js";

export interface ShowOptions {
  readonly format: Format;
  readonly colors: Colors;
  /** Indents the standbys below their upstreams, as in patronictl topology. */
  readonly topology?: boolean;
}

/** Sorts the primary first, then by name. */
function sorted(view: NodeView): MemberView[] {
  const leads = (member: MemberView) => member.role === "primary" || member === standbyLeaderOf(view);
  return [...view.members].sort((a, b) => Number(leads(b)) - Number(leads(a)) || (a.name < b.name ? -1 : 1));
}

export function showCluster(view: NodeView, options: ShowOptions): string {
  const members = sorted(view);
  const shown = { ...view, members: withAlignedPositions(view) };
  return formatted(options.format, clusterData(view, members), [Object.keys(dataOf), members.map(memberData)], () =>
    prettyCluster(shown, sorted(shown), options),
  );
}

function clusterData(view: NodeView, members: readonly MemberView[]): Record<string, unknown> {
  return {
    cluster: view.clusterId,
    system_identifier: view.systemIdentifier,
    primary: healthyPrimary(view)?.name ?? null,
    leader: view.leader,
    token: tokenText(view.token),
    phase: view.phase,
    synchronous: view.synchronous,
    commit_copies: commitCopies(view),
    paused: view.paused,
    scheduled_switchover: view.scheduled ? scheduledText(view.scheduled) : null,
    scheduled_restarts: scheduledRestarts(view),
    quorum: view.quorum,
    failover_ready: failoverOutlook(view).ready,
    waiting_for: view.waitingFor,
    ...(view.switchover && { switchover: view.switchover }),
    ...cliFeatures.merge((feature) => feature.list?.(view)?.data),
    ...standbyClusterData(view),
    name: view.clusterName ?? null,
    config_version: view.configVersion ?? 0,
    members: members.map(memberData),
    findings: diagnose(view),
  };
}

function standbyClusterData(view: NodeView): Record<string, unknown> {
  if (view.standbyCluster === undefined) return {};
  const { hosts, slot, readsArchive, handedOver } = view.standbyCluster;
  const leader = standbyLeaderOf(view)?.name ?? null;
  return {
    standby_cluster: {
      leader,
      upstream: hosts,
      slot,
      reads_archive: readsArchive,
      handed_over_to: handedOver?.to ?? null,
    },
  };
}

const dataOf: Readonly<Record<string, (member: MemberView) => Cell>> = {
  member: ({ name }) => name,
  host: ({ host }) => host,
  port: ({ port }) => port,
  role: ({ role }) => role,
  state: ({ state }) => state,
  timeline: ({ timeline }) => timeline,
  lsn: ({ lsn }) => lsn,
  lag_bytes: ({ lagBytes }) => lagBytes,
  raft_role: ({ raftRole }) => raftRole,
  sync_state: ({ syncState }) => syncState,
  tags: tagText,
  pending_restart: ({ pendingRestart }) => pendingRestart,
  receive_lsn: ({ receiveLsn }) => receiveLsn,
  receive_lag_bytes: ({ receiveLagBytes }) => receiveLagBytes,
  pending_settings: ({ pendingSettings }) => pendingSettings.join(", "),
  version: ({ version }) => version,
  problem: ({ problem }) => problem,
  maintenance_since: ({ maintenance }) => (maintenance === undefined ? null : isoTime(maintenance.sinceMs)),
  site: ({ tags }) => tags.site ?? null,
  upstream: ({ upstream }) => upstream,
  server_version: ({ serverVersion }) => serverVersion ?? null,
  replaced_programs: ({ replacedPrograms = [] }) => replacedPrograms.join(", "),
};

function memberData(member: MemberView): Record<string, Cell> {
  return Object.fromEntries(Object.entries(dataOf).map(([key, of]) => [key, of(member)]));
}

function prettyCluster(view: NodeView, byName: readonly MemberView[], options: ShowOptions): string {
  const { colors } = options;
  const depths = options.topology ? replicationTree(byName, leadingMember(view)) : null;
  const members = depths === null ? byName : [...depths.keys()];
  const rows = members.map((member) => ({
    ...prettyMember(member, depths?.get(member) ?? 0),
    version: differingVersions(member, members),
    ...(member === standbyLeaderOf(view) && { role: "Standby Leader" }),
  }));
  const columns = [
    { key: "member", title: "Member" },
    ...optionalColumn(rows, "site", "Site"),
    { key: "host", title: "Host" },
    { key: "role", title: "Role" },
    { key: "state", title: "State" },
    ...(view.standbyCluster || members.some(({ tags }) => tags.replicatefrom)
      ? [{ key: "upstream", title: "Upstream" }]
      : []),
    { key: "timeline", title: "TL", right: true },
    { key: "receiveLsn", title: "Receive LSN", right: true },
    { key: "receiveLag", title: "Lag", right: true },
    { key: "replayLsn", title: "Replay LSN", right: true },
    { key: "replayLag", title: "Lag", right: true },
    { key: "raft", title: "Raft" },
    ...optionalColumn(rows, "version", "Version"),
    ...optionalColumn(rows, "pending", "Pending restart"),
    ...optionalColumn(rows, "tags", "Tags"),
  ];
  const title = `Cluster: ${view.clusterName ?? view.clusterId ?? "(none yet)"} (${view.systemIdentifier ?? "?"})`;
  const paint = (row: number, text: string) => memberColor(members[row], colors)(text);
  return [prettyTable(title, { columns, rows }, paint), ...readinessFooter(view, colors), ...footer(view, colors)].join(
    "\n",
  );
}

function optionalColumn(rows: ReadonlyArray<Record<string, Cell>>, key: string, title: string): Rows["columns"] {
  return rows.some((row) => row[key] !== "") ? [{ key, title }] : [];
}

function prettyMember(member: MemberView, depth: number): Record<string, Cell> {
  return {
    member: depth > 0 ? `${"  ".repeat(depth - 1)}+ ${member.name}` : member.name,
    site: member.tags.site ?? "",
    upstream: member.upstream ?? "",
    host: `${bracketed(member.host)}:${member.port}`,
    role: roleText(member),
    state: stateText(member),
    timeline: member.timeline,
    ...positions(member),
    raft: member.raftRole,
    pending: pendingChanges(member),
    tags: tagText(member),
  };
}

function stateText({ state, rejoinPercent }: MemberView): string {
  return rejoinPercent === undefined ? state : `${state}, ${rejoinPercent} %`;
}

/** The primary's write position is shown in the Receive LSN column. */
function positions(member: MemberView): Record<string, Cell> {
  const { role, lsn, receiveLsn, lagBytes, receiveLagBytes } = member;
  if (role === "witness") return { receiveLsn: "", receiveLag: "", replayLsn: "", replayLag: "" };
  if (role === "primary") return { receiveLsn: lsn ?? "unknown", receiveLag: "", replayLsn: "", replayLag: "" };
  return {
    receiveLsn: receiveLsn ?? "unknown",
    receiveLag: lagText(receiveLagBytes),
    replayLsn: lsn ?? "unknown",
    replayLag: lagText(lagBytes),
  };
}

function lagText(bytes: number | null): string {
  return bytes === null ? "unknown" : formatBytes(bytes);
}

function roleText(member: MemberView): string {
  switch (member.role) {
    case "primary":
      return "Primary";
    case "standby":
      if (member.syncState === "sync") return "Sync Standby";
      return member.syncState === "quorum" ? "Quorum Standby" : "Replica";
    case "promoting":
      return "Promoting";
    case "witness":
      return "Witness";
    case "stopped":
      return idleRoleTitle(member);
  }
}

function tagText({ maintenance, tags }: MemberView): string {
  const { nofailover, delayed, nosync, noloadbalance, failoverPriority, site: _, custom = {}, ...others } = tags;
  const flags = { maintenance: maintenance !== undefined, nofailover, delayed, nosync, noloadbalance };
  return [
    ...Object.entries({ ...flags, failover_priority: failoverPriority !== 100 && failoverPriority, ...others }),
    ...Object.entries(custom).map(([name, value]) => [`tag_${name}`, value]),
  ]
    .filter(([, value]) => value !== false && value !== undefined)
    .map(([name, value]) => (value === true ? name : `${name}=${value}`))
    .join(", ");
}

function memberColor(member: MemberView | undefined, colors: Colors): (text: string) => string {
  if (member === undefined) return (text) => text;
  if (member.role === "primary") return colors.green;
  if (member.maintenance !== undefined || member.planned !== undefined) return colors.yellow;
  if (member.state === "streaming" || member.role === "witness") return (text) => text;
  return member.state === "stopped" || member.state === "unreachable" ? colors.red : colors.yellow;
}

function footer(view: NodeView, colors: Colors): string[] {
  const lines: string[] = [];
  if (view.self.state === "removed") {
    lines.push(colors.red(` ${printable(view.self.name)} was removed from this cluster; this is its last known state`));
  } else if (!view.quorum) {
    const known = view.standbyCluster ? `${view.self.name} ${whyNoQuorum(view)}.` : describeWritesInMinority(view);
    lines.push(colors.red(` ${printable(known)} This list may be out of date.`));
  }
  if (view.planned !== undefined) {
    if (view.quorum) lines.push(colors.yellow(` Planned work: ${printable(view.planned)}`));
  } else if (view.phase !== "steady" && view.phase !== "empty") {
    lines.push(colors.yellow(` A failover is in progress: ${describeUnfinishedSwitchover(view)}`));
  }
  const single = singleCopy(view);
  if (single) lines.push((single.isChosen ? String : colors.yellow)(` ${printable(describeSingleCopy(single))}`));
  if (view.standbyCluster) lines.push(` Standby cluster of ${printable(describeUpstream(view))}`);
  for (const line of cliFeatures.parts.flatMap((feature) => feature.list?.(view)?.lines ?? []))
    lines.push(` ${printable(line)}`);
  if (view.switchover) lines.push(colors.yellow(` Switchover in progress: ${printable(view.switchover)}`));
  if (view.waitingFor !== null)
    lines.push((view.commitsWait ? colors.red : colors.yellow)(` ${printable(view.waitingFor)}`));
  for (const { member, at } of scheduledRestarts(view)) {
    lines.push(colors.yellow(` Restart of ${printable(member)} scheduled at: ${at}`));
  }
  if (view.scheduled) lines.push(colors.yellow(` ${printable(scheduledText(view.scheduled))}`));
  for (const { problem } of clusterProblems(view)) lines.push(colors.yellow(` ${printable(problem)}`));
  for (const { name, problem, findings, maintenance, planned } of view.members) {
    if (planned && view.planned === undefined)
      lines.push(colors.yellow(` Planned work: ${printable(name)} ${printable(planned)}`));
    if (problem) lines.push(colors.yellow(` ${printable(name)} ${printable(problem)}`));
    const slowPrimary = findings?.find(isAboutSlowPrimary);
    if (slowPrimary) lines.push(colors.yellow(` ${printable(slowPrimary.fix)}`));
    if (maintenance === undefined) continue;
    const text = `${name} has been in maintenance since ${isoTime(maintenance.sinceMs)}; end it with "pg_replica maintenance off ${name}"`;
    lines.push(colors.yellow(` ${printable(text)}`));
  }
  if (view.paused) lines.push(colors.red(" Paused: no automatic failover"));
  return lines;
}

/** The findings about the cluster as a whole, except those that have lines of their own. */
function clusterProblems(view: NodeView): Diagnosis[] {
  return diagnose(view).filter(
    ({ node, check }) => node === null && !["failover", "waiting", "copies"].includes(check),
  );
}

function readinessFooter(view: NodeView, colors: Colors): string[] {
  // The footer already reports these states.
  if (!view.quorum || view.paused || view.phase !== "steady" || view.planned) return [];
  const outlook = failoverOutlook(view);
  const hasProblems = view.members.some(({ problem }) => problem) || clusterProblems(view).length > 0;
  if (outlook.ready && !hasProblems) return [];
  const isFailure = diagnose(view).some(({ check, level }) => check === "failover" && level === "error");
  const paint = isFailure ? colors.red : colors.yellow;
  return [paint(` ${printable(describeOutlook(outlook))} Run "pg_replica doctor" for details.`)];
}

function isoTime(atMs: number): string {
  return new Date(atMs).toISOString();
}

function scheduledRestarts({ members }: NodeView): Array<{ member: string; at: string }> {
  return members.flatMap(({ name, scheduledRestart }) =>
    scheduledRestart === undefined ? [] : [{ member: name, at: isoTime(scheduledRestart.dueMs) }],
  );
}

function scheduledText({ atMs, from, to }: NonNullable<NodeView["scheduled"]>): string {
  const candidate = to === null ? "" : `, to: ${to}`;
  return `Switchover scheduled at: ${isoTime(atMs)}, from: ${from}${candidate}`;
}

export function tokenText(token: NodeView["token"]): string | null {
  return token === null ? null : `${token.term}.${token.index}`;
}

export function showHistory(view: NodeView, format: Format): string {
  const rows = view.history.map(historyRow);
  const keys = ["index", "at", "kind", "token", "node", "lost_bytes", "lost_transactions", "description"];
  const columns = [
    { key: "at", title: "Time" },
    { key: "event", title: "Event" },
    { key: "token", title: "Token" },
    { key: "node", title: "Node" },
    { key: "description", title: "Description" },
  ];
  const titled = rows.map((row) => ({ ...row, event: eventTitle(row.kind) }));
  return formatted(format, rows, [keys, rows], () => prettyTable("", { columns, rows: titled }, (_, text) => text));
}
