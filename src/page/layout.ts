/** Computes the topology diagram's node positions, arrow labels and headline. */
import { eventTitle } from "../control/view/event-titles.js";
import { idleRoleTitle } from "../control/view/roles.js";
import { replicationTree } from "../control/view/tree.js";
import type { PageEvent, PageMember, PageReadiness, PageState } from "../http/page-model.js";

export type Tone = "good" | "warn" | "bad" | "idle";

export interface Place {
  readonly member: PageMember;
  readonly x: number;
  readonly y: number;
}

export const boxHeight = 124;
export const boxPadding = 14;
/** The widths of a character in the two monospaced fonts of a box (page.css). */
const nameCharWidth = 9.7;
const lineCharWidth = 7.3;
const leastBoxWidth = 240;
const gap = 34;
const rowGap = 92;
const margin = 8;
/** In a single column, the distance between boxes, and by how much a standby is indented. */
const stackGap = 34;
export const stackIndent = 26;
/** A diagram that would have to shrink more than this is drawn as a single column. */
const leastScale = 0.7;

export interface Layout {
  readonly width: number;
  readonly height: number;
  /** Fits the longest name. */
  readonly boxWidth: number;
  readonly isStacked: boolean;
  readonly places: readonly Place[];
  /** The position of the placeholder for a missing primary, or null if there is a primary. */
  readonly ghost: { readonly x: number; readonly y: number } | null;
  readonly arrows: ReadonlyArray<{ readonly from: Place; readonly to: Place; readonly label: string }>;
}

/** Places the primary at the top, and each standby one row below its upstream, sorted by site and name. */
export function layOut(state: PageState, availableWidth = Number.POSITIVE_INFINITY): Layout {
  const members = [...state.members].sort((a, b) => (`${a.site} ${a.name}` < `${b.site} ${b.name}` ? -1 : 1));
  const isChosen = state.phase === "promoted" || state.phase === "granted";
  const top =
    members.find((member) => member.role === "primary" || member.role === "promoting" || member.isStandbyLeader) ??
    (isChosen ? members.find((member) => member.name === state.primary) : undefined);
  const longestName = Math.max(...members.map(({ name }) => name.length));
  const boxWidth = Math.max(leastBoxWidth, Math.ceil(longestName * nameCharWidth) + 2 * boxPadding);
  let columns = 0;
  let previousDepth = 1;
  const below = [...replicationTree(members, top)].filter(([member]) => member !== top);
  const spread = below.map(([member, depth]): Place => {
    // A first child shares its upstream's column.
    if (depth <= previousDepth) columns += 1;
    previousDepth = depth;
    return { member, x: margin + (columns - 1) * (boxWidth + gap), y: margin + depth * (boxHeight + rowGap) };
  });
  const spreadWidth = Math.max(columns, 1) * (boxWidth + gap) - gap + 2 * margin;
  const isStacked = availableWidth < leastScale * spreadWidth;
  const places = isStacked
    ? below.map(([member, depth], row) => ({
        member,
        x: margin + depth * stackIndent,
        y: margin + (row + 1) * (boxHeight + stackGap),
      }))
    : spread;
  const width = isStacked ? Math.max(margin, ...places.map(({ x }) => x)) + boxWidth + margin : spreadWidth;
  const lower = Math.max(margin + boxHeight + (isStacked ? stackGap : rowGap), ...places.map(({ y }) => y));
  const first = { x: isStacked ? margin : (width - boxWidth) / 2, y: margin };
  if (top !== undefined) places.unshift({ member: top, ...first });
  const arrows = places.flatMap((to) => {
    const from = places.find(({ member }) => member.name === to.member.upstream);
    if (from === undefined || from === to || to.member.state !== "streaming") return [];
    return [{ from, to, label: to.member.lagBytes === null ? "lag unknown" : lagText(to.member) }];
  });
  const ghost = top === undefined ? first : null;
  return { width, height: lower + boxHeight + margin, boxWidth, isStacked, places, arrows, ghost };
}

/** Shortens the host until the line fits its box. The table of members has all of it. */
export function addressText({ host, port, site }: PageMember, boxWidth: number): string {
  const room = Math.floor((boxWidth - 2 * boxPadding) / lineCharWidth);
  const fit = (text: string, length: number) => (text.length <= length ? text : `${text.slice(0, length - 1)}…`);
  const rest = `:${port}${site ? ` · ${site}` : ""}`;
  return fit(`${fit(host, Math.max(10, room - rest.length))}${rest}`, room);
}

export function lagText(member: PageMember): string {
  if (member.role === "primary" || member.role === "witness") return "";
  return member.lagBytes === null || member.state === "unreachable" ? "unknown" : bytesText(member.lagBytes);
}

/** An unreachable member's position is the last that it reported. */
export function positionText({ lsn, state }: PageMember): string {
  if (lsn === null) return "unknown";
  return state === "unreachable" ? `was ${lsn}` : lsn;
}

export function bytesText(bytes: number): string {
  const units = ["B", "kB", "MB", "GB", "TB"];
  const unit = bytes < 1 ? 0 : Math.min(units.length - 1, Math.floor(Math.log2(bytes) / 10));
  const value = bytes / 1024 ** unit;
  return `${unit === 0 || value >= 100 ? Math.round(value) : value.toFixed(1)} ${units[unit]}`;
}

export function roleText(member: PageMember): string {
  switch (member.role) {
    case "primary":
      return "Primary";
    case "promoting":
      return "Promoting";
    case "witness":
      return "Witness";
    case "stopped":
      return idleRoleTitle(member);
    case "standby":
      if (member.isStandbyLeader) return "Standby leader";
      return member.syncState === "quorum" || member.syncState === "sync" ? "Quorum standby" : "Replica";
  }
}

export function memberTone(member: PageMember): Tone {
  if (member.role === "primary" || member.isStandbyLeader) return "good";
  // Any state is expected during maintenance.
  if (member.maintenance) return "idle";
  if (member.planned !== undefined) return "warn";
  if (member.role === "witness") return member.state === "unreachable" ? "bad" : "idle";
  if (member.role === "standby" && member.state === "streaming") return "idle";
  return member.role === "stopped" && (member.state === "stopped" || member.state === "unreachable") ? "bad" : "warn";
}

/** The label in the header. It names the most urgent fact, and is "healthy" only above a verdict that is all good. */
export function pill(state: PageState): { readonly text: string; readonly tone: Tone } {
  const { readiness } = state;
  const tone = readinessTone(readiness);
  const alarm = tone === "bad" ? tone : "warn";
  // True whether members are missing or an election has failed. The headline says which.
  if (!state.quorum) return { text: "no Raft leader", tone: "bad" };
  if (isStopped(state)) return { text: "stopped for an operation", tone: "warn" };
  if (state.planned !== undefined) return { text: "planned work", tone: alarm };
  if (state.blocked !== undefined) return { text: "failover is blocked", tone: "bad" };
  if (state.phase !== "steady" && state.phase !== "empty") return { text: "failover in progress", tone: "warn" };
  if (state.upstream === undefined) {
    if (!state.writable) return { text: "no primary accepts writes", tone: "bad" };
  } else if (!state.members.some(({ isStandbyLeader }) => isStandbyLeader))
    return { text: "no standby leader", tone: "bad" };
  else if (readiness.findings.some(({ check }) => check === "upstream"))
    return { text: "not following the upstream", tone: "warn" };
  if (areCommitsWaiting(state)) return { text: "commits are waiting", tone: "bad" };
  if (readiness.findings.some(blocksWrites)) return { text: "writes may fail", tone: "bad" };
  if (readiness.findings.some(({ check }) => check === "copies")) return { text: "only one copy", tone: alarm };
  if (state.paused) return { text: "failover paused", tone: "warn" };
  const troubled = state.members.filter((member) => memberTone(member) !== "idle" && memberTone(member) !== "good");
  if (troubled.some(({ planned }) => planned === undefined)) return { text: "degraded", tone: alarm };
  if (troubled.length > 0 && tone !== "bad") return { text: "planned work", tone: "warn" };
  if (!readiness.ready) return { text: "cannot fail over", tone };
  return { text: { bad: "needs repair", warn: "needs attention", good: "healthy" }[tone], tone };
}

function blocksWrites({ blocks }: PageReadiness["findings"][number]): boolean {
  return blocks.includes("writes");
}

function areCommitsWaiting({ readiness }: PageState): boolean {
  return readiness.findings.some((finding) => finding.check === "waiting" && blocksWrites(finding));
}

/** The tone of the worst verdict or problem. A check that could not run does not count. */
export function readinessTone({ verdicts, problems }: PageReadiness): Exclude<Tone, "idle"> {
  const levels = [...verdicts, ...problems].map(({ level }) => level);
  if (levels.includes("error")) return "bad";
  return levels.includes("warning") ? "warn" : "good";
}

/** Names the mode that is in force, which decides whether a failover can lose commits. */
export function modeText({ synchronous, awaitsQuorumMode, upstream }: PageState): string {
  if (upstream !== undefined) return "Standby cluster";
  if (awaitsQuorumMode) return "Quorum mode is not in force yet";
  return synchronous === "quorum" ? "Quorum mode" : "Asynchronous mode";
}

/** Summarizes the cluster's state. Screen readers read this text aloud when it changes. */
export function headline(state: PageState): string {
  const data = state.members.filter((member) => member.role !== "witness");
  const standbys = data.filter((member) => member.role !== "primary");
  const streaming = standbys.filter((member) => member.state === "streaming").length;
  const gone = absenceText(state);
  if (!state.quorum)
    return `${state.node} ${state.whyNoQuorum ?? "cannot reach a majority of the members"}; this page may be out of date.${gone}`;
  if (isStopped(state)) return `The cluster is stopped for the ${state.operation?.kind ?? "running operation"}.`;
  if (state.planned !== undefined) return `Planned work: ${state.planned}.`;
  if (state.blocked !== undefined) return `The failover is blocked, and may need an operator: ${state.blocked}.${gone}`;
  if (state.upstream !== undefined) {
    const leader = state.members.find(({ isStandbyLeader }) => isStandbyLeader);
    const source = leader?.upstream ? ` and streams from ${leader.upstream}` : "";
    const leads = leader === undefined ? "It has no standby leader." : `${leader.name} is the standby leader${source}.`;
    return `This is a standby cluster of ${state.upstream}. ${leads}${gone}`;
  }
  switch (state.phase) {
    case "empty":
      return "The cluster has not had a primary yet.";
    case "recruit":
      return `A new primary is being chosen.${gone}`;
    case "promoted":
    case "granted":
      return `${state.primary ?? "A node"} is being promoted.${gone}`;
    case "steady": {
      if (!state.writable)
        return `${state.primary ?? "The primary"} was the last primary and no longer accepts writes.${gone}`;
      const follow = `${streaming} of ${standbys.length} standbys ${standbys.length === 1 ? "is" : "are"} streaming.`;
      const paused = state.paused ? " Automatic failover is paused." : "";
      if (areCommitsWaiting(state))
        return `${state.primary} is the primary, but its commits are waiting.${gone}${paused}`;
      return `${state.primary} is the primary, and ${follow}${gone}${paused}`;
    }
  }
}

/** One sentence for each kind of absence. Without a majority, it may be the reporting node that is cut off. */
function absenceText({ members, quorum }: PageState): string {
  const unplanned = members.filter(({ maintenance, planned }) => !maintenance && planned === undefined);
  const isDown = ({ state }: PageMember) => state === "stopped" || (quorum && state === "unreachable");
  return [
    sentenceOn(unplanned.filter(isDown), "down"),
    sentenceOn(
      unplanned.filter(({ state }) => !quorum && state === "unreachable"),
      "unreachable",
    ),
    sentenceOn(
      members.filter(({ maintenance }) => maintenance),
      "in maintenance",
    ),
    ...members.map(({ name, planned }) => (planned === undefined ? "" : ` ${name} ${planned}.`)),
  ].join("");
}

/** The primary still accepts writes while it drains. */
function isStopped(state: PageState): boolean {
  return state.isStopped === true && !state.writable;
}

function sentenceOn(members: readonly PageMember[], what: string): string {
  if (members.length === 0) return "";
  return ` ${members.map(({ name }) => name).join(" and ")} ${members.length === 1 ? "is" : "are"} ${what}.`;
}

export function eventLabel({ kind, isOutage }: PageEvent): { readonly text: string; readonly tone: Tone } {
  if (isOutage) return { text: "Writes interrupted", tone: "warn" };
  const text = eventTitle(kind);
  if (kind === "opened") return { text, tone: "good" };
  return { text, tone: kind === "begin" || kind === "release" || /cancel/i.test(kind) ? "warn" : "idle" };
}

const padded = (value: number, digits = 2) => String(value).padStart(digits, "0");

/** In the browser's time zone, as are all times on the page. */
export function clockText(atMs: number): string {
  return new Date(atMs).toTimeString().slice(0, 8);
}

/** Such as "UTC" or "UTC+05:30". Abbreviations are ambiguous. */
export function zoneText(atMs: number): string {
  const minutes = -new Date(atMs).getTimezoneOffset();
  const offset = `${padded(Math.floor(Math.abs(minutes) / 60))}:${padded(Math.abs(minutes) % 60)}`;
  return minutes === 0 ? "UTC" : `UTC${minutes > 0 ? "+" : "-"}${offset}`;
}

function dateText(atMs: number): string {
  const at = new Date(atMs);
  return `${at.getFullYear()}-${padded(at.getMonth() + 1)}-${padded(at.getDate())}`;
}

export function dateTimeText(atMs: number): string {
  return `${dateText(atMs)} ${clockText(atMs)} ${zoneText(atMs)}`;
}

/** The steps of a failover are milliseconds apart. */
export function eventTimeText(atMs: number): string {
  return `${dateText(atMs)} ${clockText(atMs)}.${padded(new Date(atMs).getMilliseconds(), 3)} ${zoneText(atMs)}`;
}

export function secondsText(ms: number | null): string {
  return ms === null ? "none" : `${(ms / 1000).toFixed(1)} s`;
}
