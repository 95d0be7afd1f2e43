/**
 * Fresh readiness checks on request, and the refusal of planned operations that would stop a server that could not come
 * back. Only a failed check refuses an operation; a node that cannot be checked does not.
 */
import * as v from "valibot";
import { completeFindings } from "../../control/diagnosis/older-releases.js";
import type { Member } from "../../control/state/member.js";
import { byPreference, isElectable, memberById } from "../../control/state/queries.js";
import { blockerOf, describeFinding, type Finding, factsOf, unchecked } from "../../control/values/findings.js";
import type { NodeId } from "../../raft/types.js";
import { parseFindings } from "../../transport/schemas.js";
import { CommandError } from "../errors.js";
import { command } from "../requests/command.js";
import { type CommandContext, namedMember, primaryId, requireCandidate, resolveTarget } from "../requests/context.js";
import { flag, lenient, nodeArg, noResult, outline } from "../requests/schemas.js";

const nodeIds = v.pipe(
  v.array(v.unknown()),
  v.transform((ids) => ids.filter((id) => typeof id === "number")),
);

/** Without `node` it checks this node; `logins` is as for `ReadinessMonitor.check`. */
export const check = command({
  args: v.object({ node: nodeArg, logins: lenient(nodeIds) }),
  result: outline<readonly Finding[]>(v.array(v.object({ check: v.string() }))),
  permission: "read",
  runsOn: "receiver",
  async run(context, { node, logins }) {
    const findings = await (node === undefined
      ? context.checkReadiness(logins)
      : findingsOf(context, namedMember(context, node), logins));
    // The caller takes a finding without `facts` for that of 0.9.0.
    return findings.map((finding) => ({ facts: {}, ...finding }));
  },
});

async function findingsOf(
  context: CommandContext,
  member: Member,
  logins?: readonly NodeId[],
): Promise<readonly Finding[]> {
  if (member.id === context.selfId) return context.checkReadiness(logins);
  if (!context.isAlive(member.id)) return [unchecked("the node is unreachable")];
  try {
    return completeFindings(
      parseFindings(await context.askMember(member, "check", logins === undefined ? {} : { logins })),
    );
  } catch (error) {
    return [unchecked(error)];
  }
}

/** Checks the restart of a node, or else a switchover. */
export const preflight = command({
  args: v.object({ restart: nodeArg, target: nodeArg, force: flag }),
  result: noResult,
  permission: "read",
  runsOn: "receiver",
  async run(context, { restart, target, force }) {
    if (restart !== undefined) await requireRestartable(context, namedMember(context, restart));
    else await requireSafeSwitchover(context, resolveTarget(context.state(), target), force === true);
    return null;
  },
});

/** @throws CommandError if the server would not start again, or would lose a working replication connection */
export async function requireRestartable(context: CommandContext, member: Member): Promise<void> {
  const primary = primaryId(context.state());
  const findings = await findingsOf(context, member, primary === null ? [] : [primary]);
  refuseIf(member, restartBlockerOf(findings));
  requireNoFallback(context, member);
  const login = primary === null ? undefined : blockerOf(findings, "replication", primary);
  if (login !== undefined && viewOf(context, member)?.state === "streaming") refuseIf(member, login);
}

/**
 * @param target null if the election may choose any standby, in which case all of them must pass
 * @param isForced true if the operator accepts a `target` with another collation version, or a candidate that a pooler cannot use
 * @returns `target`, or the node to name instead of null, so that the election cannot choose one whose data or collations differ
 * @throws CommandError if the primary could not come back as a standby, or its successor could not accept writes
 */
export async function requireSafeSwitchover(
  context: CommandContext,
  target: NodeId | null,
  isForced: boolean,
): Promise<NodeId | null> {
  const state = context.state();
  const primary = memberById(state, primaryId(state) ?? 0);
  if (primary === undefined) return target;
  requireCandidate(state, primary.id, target);
  const candidates = state.members.filter(
    (member) => member !== primary && isElectable(member) && (target === null || member.id === target),
  );
  const { acks, members: syncIds } = state.durability;
  // Check the synchronous set only if commits need several standbys. Otherwise the old primary is enough to confirm
  // them.
  const syncSet = acks > 1 ? state.members.filter(({ id }) => syncIds.includes(id)) : [];
  const futureStandbys = [primary, ...syncSet];
  const check = async (member: Member) =>
    [
      member,
      await findingsOf(context, member, futureStandbys.includes(member) ? candidates.map(({ id }) => id) : []),
    ] as const;
  const findings = new Map(await Promise.all([...new Set([...futureStandbys, ...candidates])].map(check)));

  refuseIf(primary, restartBlockerOf(findings.get(primary)));
  const alternative = " Alternatively, name another candidate.";
  // A candidate that has just died must not block a switchover to another one. The primary itself refuses to stop
  // until some candidate has replayed its checkpoint.
  const isDown = (member: Member) => findings.get(member)?.some((finding) => finding.facts?.isUnchecked);
  const running = candidates.filter((member) => !isDown(member));
  const differs = (member: Member) =>
    factsOf(findings.get(member) ?? []).differs === true || collationMismatch(context, member) !== undefined;
  const isInSet = ({ id }: Member) => Number(syncIds.includes(id));
  const [instead] = running
    .filter((member) => running.some(differs) && !differs(member))
    .sort((a, b) => isInSet(b) - isInSet(a) || byPreference(state, a, b));
  for (const candidate of instead === undefined ? running : [instead]) {
    const login = (member: Member) => blockerOf(findings.get(member), "replication", candidate.id);
    refuseIf(candidate, blockerOf(findings.get(candidate), "promotion"), alternative);
    refuseIf(candidate, blockerOf(findings.get(candidate), "switchover"), alternative);
    refuseIf(candidate, blockerOf(findings.get(candidate), "slots"), alternative);
    refuseIf(primary, login(primary), alternative);
    if (!isForced || target === null) requireSameCollation(context, candidate);
    if (!isForced) requirePoolersFollow(findings.get(primary), candidate);
    const able = syncSet.filter(
      (member) => member !== candidate && context.isAlive(member.id) && login(member) === undefined,
    );
    if (able.length < acks) for (const member of syncSet) refuseIf(member, login(member), alternative);
  }
  return instead?.id ?? target;
}

/** Refuses a candidate that a pooler could not use. `findings` are the primary's, because it reports on the poolers. */
function requirePoolersFollow(findings: readonly Finding[] = [], candidate: Member): void {
  const ofPoolers = findings.filter(({ facts }) => facts?.wouldStrandPooler);
  const blocker = blockerOf(ofPoolers, "switchover", candidate.id);
  if (blocker === undefined) return;
  const message = `node "${candidate.name}" would lose clients as the primary: ${blocker.problem}`;
  throw new CommandError("not-ready", message, `${blocker.fix} Alternatively, use --force.`);
}

/**
 * Returns the finding that forbids a restart. A fallback to earlier settings does not, because the node can fall back
 * again.
 */
function restartBlockerOf(findings: readonly Finding[] = []): Finding | undefined {
  return blockerOf(
    findings.filter(({ facts }) => !facts?.hasFallenBack),
    "restart",
  );
}

/** Keeps settings with which one node failed to start from being rolled out to the others. */
function requireNoFallback(context: CommandContext, member: Member): void {
  const failed = context.view().members.find(({ config }) => config?.failed);
  const own = viewOf(context, member);
  if (failed === undefined || own?.config?.failed || !own?.pendingRestart) return;
  const hint = `Run "pg_replica config rollback", or remove the cause and run "pg_replica restart ${failed.name}".`;
  throw new CommandError("not-ready", `node "${failed.name}" did not start with the new cluster configuration`, hint);
}

function viewOf(context: CommandContext, { id }: Member) {
  return context.view().members.find((member) => member.id === id);
}

function refuseIf({ name }: Member, finding: Finding | undefined, alternative = ""): void {
  if (finding === undefined) return;
  // The caller may be an HTTP client, which is never shown an access rule.
  const { problem, publicProblem, fix } = finding;
  const details = publicProblem === undefined ? "" : 'Run "pg_replica doctor" for the details. ';
  const message = `node "${name}" ${describeFinding({ ...finding, problem: publicProblem ?? problem })}`;
  throw new CommandError("not-ready", message, `${details}${fix}${alternative}`);
}

function collationMismatch(context: CommandContext, member: Member): Finding | undefined {
  return viewOf(context, member)?.mismatches?.find(({ facts }) => facts?.sortsDifferently);
}

/** @throws CommandError if the candidate sorts text differently, which needs the operator's consent */
function requireSameCollation(context: CommandContext, candidate: Member): void {
  const mismatch = collationMismatch(context, candidate);
  if (mismatch === undefined) return;
  const command = `pg_replica switchover --candidate ${candidate.name} --force`;
  throw new CommandError(
    "not-ready",
    mismatch.problem,
    `Name another candidate, or run "${command}" and then rebuild those indexes.`,
  );
}

/** @throws CommandError if all standbys that may be promoted sort text differently, so that no election would choose one */
export function requireSuccessor(context: CommandContext, primary: NodeId): void {
  const standbys = context.state().members.filter((member) => member.id !== primary && isElectable(member));
  if (standbys.some((member) => collationMismatch(context, member) === undefined)) return;
  for (const member of standbys) requireSameCollation(context, member);
}
