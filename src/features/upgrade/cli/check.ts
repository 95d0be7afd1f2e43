/** Finds out whether a cluster can be upgraded, and what that would cost. */
import { randomUUID } from "node:crypto";
import type { AgentClient } from "../../../cli/client/agent-client.js";
import { CliError, describeError, hintOf } from "../../../cli/errors.js";
import { isProblem } from "../../../control/values/findings.js";
import { isUnable, unableBecause } from "../../../control/values/unable.js";
import type { MemberView, NodeView } from "../../../control/view/node-view.js";
import type { Holdings, LostSlot, NodeCheck, Problem } from "../tasks/types.js";

export interface CheckOptions {
  readonly to: number;
  readonly bindir?: string | undefined;
  readonly rehearsal: boolean;
}

/** A member that cannot stop at the primary's last checkpoint, and would be cloned again. */
export interface Straggler {
  readonly node: string;
  readonly reason: string;
}

type Located = Problem & { readonly node: string };

export interface UpgradeReport {
  readonly from: number;
  readonly to: number;
  readonly primary: string;
  /** The standbys that can be upgraded in place. */
  readonly standbys: readonly string[];
  readonly recloned: readonly Straggler[];
  readonly binaries: ReadonlyArray<{ readonly node: string } & NonNullable<NodeCheck["binaries"]>>;
  readonly problems: readonly Located[];
  readonly warnings: readonly Located[];
  readonly lostSlots: readonly LostSlot[];
  readonly losesCommitTimestamps: boolean;
  /** How many indexes may give wrong results on the new version. */
  readonly staleIndexes: number;
  /** Null without a rehearsal. */
  readonly estimatedPauseMs: number | null;
}

/** Stopping the servers, flushing the new files and starting again. */
const overheadMs = 6000;

function requirePrimary(view: NodeView): MemberView {
  if (view.standbyCluster !== undefined) {
    const hint = "Upgrade its upstream, and then create the standby cluster again.";
    throw new CliError("standby-cluster", "a standby cluster cannot be upgraded", hint);
  }
  const primary = view.members.findLast(({ name }) => name === view.primary);
  if (primary !== undefined && view.phase === "steady") return primary;
  throw new CliError("no-primary", "there is no healthy primary", "See pg_replica list.");
}

/** @throws CliError if there is nothing to check */
export async function checkCluster(agent: AgentClient, view: NodeView, options: CheckOptions): Promise<UpgradeReport> {
  const { to } = options;
  const primary = requirePrimary(view).name;
  const from = Math.floor(((await agent.call("nodeView", { node: primary })).self.serverVersionNum ?? 0) / 10_000);
  if (to <= from) {
    const hint =
      to < from ? "PostgreSQL cannot be downgraded." : 'For a minor release, use "pg_replica restart --rolling".';
    throw new CliError("bad-usage", `the cluster already runs PostgreSQL ${from}`, hint);
  }
  const servers = view.members.filter(({ role }) => role !== "witness");
  const checked = await Promise.all(servers.map((member) => checkMember(agent, member, primary, options)));
  const main = checked.find(({ node }) => node === primary)?.check;
  const nodes = checked.map((member) => withOwnLosses(member, main?.holdings));
  const gather = (list: "problems" | "warnings") =>
    nodes.flatMap(({ node, check }) => check?.[list].map((problem) => ({ node, ...problem })) ?? []);
  return {
    from,
    to,
    primary,
    standbys: nodes.flatMap(({ node, reason }) => (node === primary || reason !== null ? [] : [node])),
    recloned: nodes.flatMap(({ node, reason }) => (reason === null ? [] : [{ node, reason }])),
    binaries: nodes.flatMap(({ node, check }) => (check?.binaries ? [{ node, ...check.binaries }] : [])),
    problems: gather("problems"),
    warnings: [...gather("warnings"), ...poolerWarnings(view)],
    lostSlots: nodes.flatMap(({ check }) => check?.lostSlots ?? []),
    losesCommitTimestamps: main?.holdings?.hasCommitTimestamps === true,
    staleIndexes: main?.staleIndexes ?? 0,
    estimatedPauseMs: typeof main?.rehearsalMs === "number" ? main.rehearsalMs + overheadMs : null,
  };
}

interface CheckedMember {
  readonly node: string;
  /** Why it would be cloned again, or null. */
  readonly reason: string | null;
  readonly check: NodeCheck | null;
}

/** A standby gets the primary's pg_control, and copies of only the primary's slots. */
function withOwnLosses(member: CheckedMember, primary: Holdings | undefined): CheckedMember {
  const { node, reason, check } = member;
  if (check?.holdings === undefined || primary === undefined) return member;
  const { slots, hasChecksums } = check.holdings;
  const ownSlots = slots.filter((name) => !primary.slots.includes(name));
  const lostSlots = [
    ...check.lostSlots,
    ...ownSlots.map((name) => ({ name, reason: `it exists only on standby "${node}"` })),
  ];
  const problems = [...check.problems];
  if (hasChecksums && !primary.hasChecksums) {
    const fix = "Use pg_checksums to enable them on every node, or to disable them on this one.";
    problems.push({ problem: "this standby would lose its data checksums, which the primary lacks", fix });
  }
  const lack = primary.hasChecksums && !hasChecksums ? "it lacks the primary's data checksums" : null;
  return { node, reason: reason ?? lack, check: { ...check, lostSlots, problems } };
}

async function checkMember(
  agent: AgentClient,
  { name: node }: MemberView,
  primary: string,
  options: CheckOptions,
): Promise<CheckedMember> {
  const self = await agent.call("nodeView", { node }).then(({ self }) => self, unableBecause);
  if (node !== primary && isUnable(self)) return { node, reason: "it cannot be reached", check: null };
  const reason = node === primary || isUnable(self) ? null : whyLeftBehind(self);
  // Only a running server can be checked.
  if (reason !== null && !isUnable(self) && self.state !== "streaming") return { node, reason, check: null };
  return { node, reason, check: await checkNode(agent, node, options) };
}

function whyLeftBehind({ state, replayDelayMs, replayPaused }: NodeView["self"]): string | null {
  if (state !== "streaming") return `its state is "${state}", not "streaming"`;
  if (replayDelayMs !== undefined) return "it is a delayed standby";
  return replayPaused ? "its replay is paused" : null;
}

async function checkNode(
  agent: AgentClient,
  node: string,
  { to, bindir, rehearsal }: CheckOptions,
): Promise<NodeCheck> {
  const args = { node, id: randomUUID(), major: to, bindir, rehearses: rehearsal };
  try {
    // Each call waits for a while, and the check limits its own waits.
    for (;;) {
      const check = await agent.call("checkUpgrade", args);
      if (check !== null) return check;
    }
  } catch (error) {
    const problems = [{ problem: describeError(error), fix: hintOf(error) }];
    return { binaries: null, problems, warnings: [], lostSlots: [], rehearsalMs: null };
  }
}

function poolerWarnings({ members }: NodeView): Located[] {
  return members.flatMap(({ name: node, findings = [] }) =>
    findings
      .filter((finding) => finding.check === "pooler" && isProblem(finding))
      .map((finding) => ({ node, problem: finding.problem, fix: finding.fix })),
  );
}
