/**
 * The replicated state and how each committed command changes it. Every command is a compare-and-set: a late or
 * repeated one is refused at apply, the same way on every node. Refusals change nothing.
 */

import { configure } from "../config/revisions.js";
import {
  beginSetChange,
  changingTo,
  durabilityMode,
  firstDurability,
  hasSet,
  isNeeded,
  isReplaced,
  promotedIn,
  settleSetChange,
} from "../durability/rules.js";
import { recordCollations } from "../failover/collations.js";
import { loss, withLoss } from "../failover/lineage/loss.js";
import { cancelSchedule, followSchedule, scheduleSwitchover, startScheduled } from "../failover/schedule.js";
import { commitGeneration, leaseEnded, refuseWhileStopped, stopCluster } from "../generation/apply.js";
import { predatesGeneration } from "../generation/rules.js";
import { claimJoinToken, createJoinToken, revokeJoinToken } from "../membership/join-tokens.js";
import { maintenance, withMaintenanceOf } from "../membership/maintenance.js";
import { cancelOperation, recordStep, startOperation } from "../operations/apply.js";
import { conflictOf } from "../operations/conflict.js";
import { recordArchive, recordSlots, rewindArchive } from "../retention/apply.js";
import { claimRestart, permitRestart, releasedAtBegin } from "../server/restart-permit.js";
import {
  afterRelease,
  asStandbyCluster,
  demoteCluster,
  promoteCluster,
  refuseInStandbyCluster,
  setUpstream,
  standbyLeader,
  upstreamTimeline,
} from "../standby-cluster/apply.js";
import type { ControlState } from "../state/control-state.js";
import { tokenAt } from "../state/control-state.js";
import type { Command, CoreEntry } from "../state/entries.js";
import type { Member } from "../state/member.js";
import { withImpliedProtocol } from "../state/older-formats.js";
import {
  type Applied,
  accept,
  type CommandOf,
  note,
  noteLoss,
  type Place,
  type Refusal,
  refusal,
  refuse,
  refuseLease,
  refusePhase,
  refuseTarget,
  refuseToken,
  refuseUnknown,
} from "../state/outcome.js";
import type { Promotion } from "../state/promotion.js";
import {
  currentHolder,
  isElectable,
  isOperatorsTarget,
  memberById,
  nodeName,
  promotionsKept,
  showToken,
} from "../state/queries.js";
import { tagsSchema } from "../state/tags.js";
import { parse } from "../values/schema.js";
import { formatToken, tokensEqual } from "../values/token.js";
import { applyFeatureEntry, withFeatureEffects } from "./feature-entries.js";
import { raiseProtocol } from "./protocol.js";

/** Shortest lease that may be committed (docs/internals/decisions.md D6). */
const minimumLeaseMs = 500;

/**
 * Applies one committed command. Pure and total: the same inputs give the same result on every node.
 * Enforces invariant same-state-everywhere.
 */
export function applyCommand(state: ControlState, command: Command, place: Place): Applied {
  const applied = withFeatureEffects(state, command, place, dispatch(state, command, place));
  return applied.state === state ? applied : { ...applied, state: withImpliedProtocol(applied.state, command) };
}

/**
 * The commands that a standby cluster refuses. It is always in the steady phase, so their phase checks would not stop
 * them.
 */
const needsPrimary: ReadonlySet<Command["type"]> = new Set([
  "begin",
  "handover",
  "schedule",
  "demoteCluster",
  "stopCluster",
]);

function dispatch(state: ControlState, command: Command, place: Place): Applied {
  if (command.type !== "bootstrap" && state.clusterId === "") {
    return refuse(state, "not-bootstrapped", `${command.type}: this cluster has not been bootstrapped`);
  }
  if (state.standby !== undefined && needsPrimary.has(command.type)) return refuseInStandbyCluster(state);
  const stopped = refuseWhileStopped(state, command);
  if (stopped !== null) return stopped;
  switch (command.type) {
    case "bootstrap":
      return bootstrap(state, command, place);
    case "raiseProtocol":
      return raiseProtocol(state, command, place);
    case "addMember":
      return addMember(state, command, place);
    case "updateMember":
      return updateMember(state, command, place);
    case "removeMember":
      return removeMember(state, command, place);
    case "createJoinToken":
      return createJoinToken(state, command, place);
    case "claimJoinToken":
      return claimJoinToken(state, command, place);
    case "revokeJoinToken":
      return revokeJoinToken(state, command, place);
    case "begin":
      return begin(state, command, place);
    case "promote":
      return promote(state, command, place);
    case "grant":
      return grant(state, command, place);
    case "opened":
      return opened(state, command, place);
    case "marked":
      return marked(state, command, place);
    case "release":
      return release(state, command, place);
    case "permitRestart":
      return permitRestart(state, command, place);
    case "claimRestart":
      return claimRestart(state, command, place);
    case "loss":
      return loss(state, command, place);
    case "handover":
      return startSwitchover(state, command, place);
    case "demoteCluster":
      return demoteCluster(state, command, place);
    case "setUpstream":
      return setUpstream(state, command, place);
    case "upstreamTimeline":
      return upstreamTimeline(state, command, place);
    case "standbyLeader":
      return standbyLeader(state, command, place);
    case "promoteCluster":
      return promoteCluster(state, command, place);
    case "cancelHandover":
      return cancelSwitchover(state, command, place);
    case "schedule":
      return scheduleSwitchover(state, command, place);
    case "notice":
      // Ignore a notice that history already has, because a proposal whose outcome is unknown is sent again.
      if (state.history.some(({ text }) => text === command.text)) return accept(state);
      return accept(note(state, command, place, null, command.by, command.text));
    case "unschedule":
      return cancelSchedule(state, command, place);
    case "startScheduled":
      return startScheduled(state, command, place, (cleared, asked) => startSwitchover(cleared, asked, place));
    case "pause":
      return pause(state, command, place);
    case "maintenance":
      return maintenance(state, command, place);
    case "configure":
      return configure(state, command, place);
    case "settings":
      return settings(state, command, place);
    case "recordSlots":
      return recordSlots(state, command, place);
    case "recordArchive":
      return recordArchive(state, command);
    case "recordCollations":
      return recordCollations(state, command);
    case "settleLease":
      return settleLease(state, command);
    case "amendRecruit":
      return amendRecruit(state, command, place);
    case "durabilityMode":
      return durabilityMode(state, command, place);
    case "beginSetChange":
      return beginSetChange(state, command, place);
    case "settleSetChange":
      return settleSetChange(state, command, place);
    case "stopCluster":
      return stopCluster(state, command, place);
    case "leaseEnded":
      return leaseEnded(state, command);
    case "commitGeneration":
      return commitGeneration(state, command, place);
    case "startOperation":
      return startOperation(state, command, place);
    case "cancelOperation":
      return cancelOperation(state, command);
    case "beginStep":
    case "completeStep":
    case "abortOperation":
      return recordStep(state, command, place);
    default:
      return applyFeatureEntry(state, command satisfies Exclude<Command, CoreEntry>, place);
  }
}

function bootstrap(state: ControlState, command: CommandOf<"bootstrap">, place: Place): Applied {
  if (state.clusterId !== "") {
    return refuse(state, "already-bootstrapped", `this cluster already exists; its id is ${state.clusterId}`);
  }
  if (command.leaseMs < minimumLeaseMs) return refuseLease(state, command.leaseMs, minimumLeaseMs);
  const id = state.nextNodeId;
  const next: ControlState = {
    ...state,
    clusterId: command.clusterId,
    systemIdentifier: command.systemIdentifier,
    serverMajor: command.serverMajor,
    leaseMs: command.leaseMs,
    leaseSetAt: place.index,
    leaseCeilingMs: command.leaseMs,
    nextNodeId: id + 1,
    members: [{ id, ...command.member }],
    ...(command.mode && { durability: firstDurability(command.mode) }),
    ...(command.protocol && { protocol: command.protocol }),
    ...(command.limitsLagByTime && { limitsLagByTime: true }),
  };
  const { upstream } = command;
  const founded = upstream === undefined ? next : asStandbyCluster(next, place, upstream);
  const text = `Node ${command.member.name} created the ${upstream ? "standby " : ""}cluster ${command.clusterId}.`;
  return accept(note(founded, command, place, null, command.member.name, text), { ok: true, nodeId: id });
}

/** Enforces invariant one-disk-per-id. */
function addMember(state: ControlState, command: CommandOf<"addMember">, place: Place): Applied {
  const { member } = command;
  const known = state.members.find(
    ({ name, incarnation }) => name === member.name && incarnation === member.incarnation,
  );
  const wrong = checkJoiningServer(state, command);
  if (wrong !== null) return { state, outcome: wrong };
  if (known !== undefined) return accept(state, { ok: true, nodeId: known.id });
  const id = state.nextNodeId;
  const former = state.members.filter(({ name }) => name === member.name);
  const added = withMaintenanceOf(former.at(-1), { id, ...member });
  const next: ControlState = { ...state, nextNodeId: id + 1, members: [...state.members, added] };
  const text =
    former.length === 0
      ? `Node ${member.name} joined as a ${member.kind === "data" ? "data node" : "witness"}.`
      : `Node ${member.name} joined again with a new disk.`;
  return accept(note(next, command, place, null, member.name, text), { ok: true, nodeId: id });
}

function checkJoiningServer(state: ControlState, command: CommandOf<"addMember">): Refusal | null {
  if (command.member.kind === "witness") return null;
  const { name } = command.member;
  if (command.systemIdentifier !== state.systemIdentifier) {
    return refusal(
      "wrong-system-identifier",
      `node ${name} has system identifier ${command.systemIdentifier ?? "none"}, the cluster has ` +
        `${state.systemIdentifier}: it is not a copy of this database; clone it with "pg_replica join"`,
    );
  }
  const major = command.serverMajor ?? null;
  if (major !== null && major !== state.serverMajor) {
    return refusal("wrong-major", `node ${name} runs PostgreSQL ${major}, the cluster runs ${state.serverMajor}`);
  }
  return null;
}

function updateMember(state: ControlState, command: CommandOf<"updateMember">, place: Place): Applied {
  const { member } = command;
  const known = memberById(state, member.id);
  if (known === undefined) return refuseUnknown(state, member.id);
  if (known.name !== member.name || known.incarnation !== member.incarnation || known.kind !== member.kind) {
    return refuse(
      state,
      "identity",
      `id ${member.id} is ${known.kind} node ${known.name}: name, disk incarnation and kind of an id never change`,
    );
  }
  if (sameMember(known, member)) return accept(state, { ok: true, nodeId: member.id });
  const kept = withMaintenanceOf(known, member);
  const next = { ...state, members: state.members.map((other) => (other.id === member.id ? kept : other)) };
  const text = `Node ${member.name} announced a new address, connection string or tags.`;
  return accept(note(next, command, place, null, member.name, text), { ok: true, nodeId: member.id });
}

function sameMember(a: Member, b: Member): boolean {
  return (
    a.address === b.address &&
    a.dsn === b.dsn &&
    a.httpAddress === b.httpAddress &&
    JSON.stringify(parse(tagsSchema, a.tags)) === JSON.stringify(parse(tagsSchema, b.tags))
  );
}

function removeMember(state: ControlState, command: CommandOf<"removeMember">, place: Place): Applied {
  const member = memberById(state, command.id);
  if (member === undefined) return refuseUnknown(state, command.id);
  if (currentHolder(state) === command.id) {
    return refuse(state, "is-primary", `node ${member.name} is the primary: switch over to another node first`);
  }
  if (isNeeded(state, command.id)) {
    const message = `node ${member.name} may be the only one with acknowledged commits: remove it when the cluster has a primary again`;
    return refuse(state, "needed-for-failover", message);
  }
  const members = state.members.filter(({ id }) => id !== command.id);
  if (!members.some(({ kind }) => kind === "data")) {
    return refuse(state, "last-data-node", `node ${member.name} is the last node that holds data`);
  }
  // Only mark a member of the synchronous set as leaving. The leader removes it once the set has changed, because until
  // then a failover could need its position.
  if (state.durability.members.includes(command.id) && !isReplaced(state, command.id)) {
    if (state.leaving.includes(command.id)) return accept(state);
    const leaving = [...state.leaving, command.id].sort((a, b) => a - b);
    const text = `Node ${member.name} will be removed when commits no longer wait for it.`;
    return accept(note({ ...state, leaving }, command, place, null, member.name, text));
  }
  const next: ControlState = {
    ...state,
    members,
    leaving: state.leaving.filter((id) => id !== command.id),
    handover: state.handover?.target === command.id ? null : state.handover,
  };
  const text = isReplaced(state, command.id)
    ? `The record of the former disk of node ${member.name} was removed.`
    : `Node ${member.name} was removed.`;
  return accept(note(next, command, place, null, member.name, text));
}

function begin(state: ControlState, command: CommandOf<"begin">, place: Place): Applied {
  if (!tokensEqual(command.from, state.current)) return refuseToken(state, "begin", command.from);
  if (state.phase.kind === "recruit") {
    return refuse(state, "wrong-phase", "a failover is already under way");
  }
  if (command.target !== null && !isElectable(memberById(state, command.target))) {
    return refuseTarget(state, command.target);
  }
  if (!state.members.some(({ kind }) => kind === "data")) {
    return refuse(state, "no-data-node", "there is no data node to promote");
  }
  const token = tokenAt(state, place);
  const { from, reason, target, waitLsn, allowDataLoss } = command;
  const next: ControlState = {
    ...state,
    current: token,
    phase: { kind: "recruit", from, reason, target, waitLsn, allowDataLoss },
    released: releasedAtBegin(state),
    handover: null,
  };
  const old = currentHolder(state);
  return accept(note(next, command, place, token, old === null ? null : nodeName(state, old), command.text), {
    ok: true,
    token,
  });
}

/** Enforces invariant one-holder. */
function promote(state: ControlState, command: CommandOf<"promote">, place: Place): Applied {
  const { token, node } = command;
  if (!tokensEqual(token, state.current)) return refuseToken(state, "promote", token);
  if (state.phase.kind !== "recruit") return refusePhase(state, "promote");
  if (!isElectable(memberById(state, node))) return refuseTarget(state, node);
  if (predatesGeneration(state, command.parent)) {
    return refuse(state, "not-electable", `${nodeName(state, node)} has data from before the last restore or upgrade`);
  }
  const { set } = command;
  const before = set !== undefined && hasSet(state.durability) ? changingTo(state.durability, set) : state.durability;
  const durability = promotedIn(before, node, state.phase.allowDataLoss);
  if (durability === null) {
    const message = `${nodeName(state, node)} is not in the synchronous set: it may lack acknowledged commits`;
    return refuse(state, "not-in-set", message);
  }
  const promotion = {
    token,
    parent: command.parent,
    holder: node,
    timeline: null,
    forkLsn: null,
    ...(command.interim && { interim: true }),
    ...(command.adopted && { adoptedAt: command.lsn }),
  };
  const next: ControlState = {
    ...rewindArchive(state, command),
    phase: { kind: "promoted", holder: node },
    durability,
    ...(command.mayLoseCommits && { lossAcceptedAt: token }),
    // Cancel any pending removal of this node, because the primary cannot be removed. The operator must repeat the
    // request after the next switchover.
    leaving: state.leaving.filter((id) => id !== node),
    promotions: [...withLoss(state, command.loss), promotion].slice(-promotionsKept),
  };
  const noted = noteLoss(next, command, place, nodeName(state, node), command.text, command.loss);
  return accept(noted, { ok: true, token });
}

function grant(state: ControlState, command: CommandOf<"grant">, place: Place): Applied {
  const { token } = command;
  if (!tokensEqual(token, state.current)) return refuseToken(state, "grant", token);
  if (state.phase.kind !== "promoted") return refusePhase(state, "grant");
  const { holder } = state.phase;
  const next: ControlState = {
    ...state,
    phase: { kind: "granted", holder },
    lastGranted: { token, holder },
    // Forget earlier, longer lease lengths. The new holder applies this entry, and with it every setting before it,
    // before it can renew.
    leaseCeilingMs: state.leaseMs,
  };
  const text = `No other node can accept writes, so node ${nodeName(state, holder)} can safely take over.`;
  return accept(note(next, command, place, token, nodeName(state, holder), text), { ok: true, token });
}

function marked(state: ControlState, command: CommandOf<"marked">, place: Place): Applied {
  const { token, timeline, forkLsn } = command;
  if (!tokensEqual(token, state.current)) return refuseToken(state, "marked", token);
  // Accept without a change if the command arrived after `opened`, or a restarted agent repeated it.
  if (state.phase.kind === "steady") return accept(state, { ok: true, token });
  if (state.phase.kind !== "granted") return refusePhase(state, "marked");
  const promotions = forked(state, command);
  if (promotions === state.promotions) return accept(state, { ok: true, token });
  const name = nodeName(state, state.phase.holder);
  const text = `Node ${name} was promoted at WAL position ${forkLsn}, on timeline ${timeline}.`;
  return accept(note({ ...state, promotions }, command, place, token, name, text), { ok: true, token });
}

function opened(state: ControlState, command: CommandOf<"opened">, place: Place): Applied {
  const { token, timeline, sawParent } = command;
  if (!tokensEqual(token, state.current)) return refuseToken(state, "opened", token);
  // Accept a repetition without a change. A restarted agent proposes the command again.
  if (state.phase.kind === "steady") return accept(state, { ok: true, token });
  if (state.phase.kind !== "granted") return refusePhase(state, "opened");
  const name = nodeName(state, state.phase.holder);
  const promotions = forked(state, command).map((promotion) =>
    tokensEqual(promotion.token, token)
      ? { ...promotion, hasOpened: true, ...(sawParent && { sawParent }) }
      : promotion,
  );
  const next = followSchedule({ ...state, phase: { kind: "steady" }, promotions });
  const text = `Node ${name} is the primary and accepts writes, on timeline ${timeline}.${next.dropped}`;
  return accept(note(next.state, command, place, token, name, text), { ok: true, token });
}

/**
 * Records the timeline and switch point on the token's promotion. A promotion has only one, so the first report is
 * kept.
 */
function forked(state: ControlState, command: CommandOf<"marked" | "opened">): readonly Promotion[] {
  const { token, timeline, forkLsn } = command;
  const isNew = (promotion: Promotion) => tokensEqual(promotion.token, token) && promotion.forkLsn === null;
  if (!state.promotions.some(isNew)) return state.promotions;
  return state.promotions.map((promotion) => (isNew(promotion) ? { ...promotion, timeline, forkLsn } : promotion));
}

function release(state: ControlState, command: CommandOf<"release">, place: Place): Applied {
  const { token, shutdownLsn } = command;
  if (state.lastGranted === null || !tokensEqual(state.lastGranted.token, token)) {
    return refuse(
      state,
      "stale-token",
      `release of ${formatToken(token)}: the newest granted token is ${showToken(state.lastGranted?.token ?? null)}`,
    );
  }
  if (tokensEqual(state.released?.token ?? null, token)) return accept(state, { ok: true, token });
  const next: ControlState = { ...state, released: { token, shutdownLsn } };
  const noted = note(next, command, place, token, nodeName(state, state.lastGranted.holder), command.text);
  return accept(afterRelease(noted, command, place, shutdownLsn), { ok: true, token });
}

function startSwitchover(state: ControlState, command: CommandOf<"handover">, place: Place): Applied {
  const { from, target, drain, step, keepsUnloggedRows } = command;
  const conflict = step === undefined ? null : conflictOf(state, step);
  if (conflict !== null) return { state, outcome: conflict };
  if (!tokensEqual(from, state.current)) return refuseToken(state, "handover", from);
  if (state.phase.kind !== "steady") return refusePhase(state, "handover");
  if (state.handover !== null) {
    if (state.handover.target === target && !state.handover.demotion) return accept(state, { ok: true, token: from });
    return refuse(state, "handover-in-progress", "another switchover is in progress");
  }
  const holder = currentHolder(state);
  if (target !== null && (target === holder || !isElectable(memberById(state, target))))
    return refuseTarget(state, target);
  if (!state.members.some((member) => member.id !== holder && isElectable(member))) {
    return refuse(state, "no-candidate", "there is no other data node that may be promoted");
  }
  const automatic = command.why !== undefined && (state.protocol ?? 0) >= 6 && { isAutomatic: true };
  const next: ControlState = {
    ...state,
    handover: {
      from,
      target,
      atIndex: place.index,
      ...(drain && { drain }),
      ...(step && { step }),
      ...automatic,
      ...(keepsUnloggedRows && { keepsUnloggedRows }),
    },
  };
  const name = holder === null ? null : nodeName(state, holder);
  const to = target === null ? "the most advanced node" : nodeName(state, target);
  const text =
    command.why === undefined
      ? `A switchover from ${name} to ${to} was requested.`
      : `Node ${name} hands over to ${to}: ${command.why}.`;
  return accept(note(next, command, place, from, name, text), { ok: true, token: from });
}

function cancelSwitchover(state: ControlState, command: CommandOf<"cancelHandover">, place: Place): Applied {
  if (state.handover === null || !tokensEqual(state.handover.from, command.from)) {
    return refuse(state, "stale-token", "that switchover is no longer in progress");
  }
  if (isCurrentLeaseReleased(state))
    return refuse(state, "wrong-phase", "the primary has already shut down; the switchover continues");
  return accept(note({ ...state, handover: null }, command, place, command.from, null, command.text));
}

function isCurrentLeaseReleased(state: ControlState): boolean {
  return state.released !== null && tokensEqual(state.released.token, state.current);
}

function pause(state: ControlState, command: CommandOf<"pause">, place: Place): Applied {
  if (state.paused === command.paused) return accept(state);
  const text = command.paused
    ? `Automatic failover was paused by a command on node ${command.by}.`
    : `Automatic failover was resumed by a command on node ${command.by}.`;
  return accept(note({ ...state, paused: command.paused }, command, place, null, null, text));
}

function settings(state: ControlState, command: CommandOf<"settings">, place: Place): Applied {
  const { leaseMs } = command;
  if (leaseMs < minimumLeaseMs) return refuseLease(state, leaseMs, minimumLeaseMs);
  if (leaseMs === state.leaseMs) return accept(state);
  const leaseCeilingMs = Math.max(state.leaseCeilingMs, leaseMs);
  const next = { ...state, leaseMs, leaseSetAt: place.index, leaseCeilingMs };
  return accept(
    note(next, command, place, null, null, `The lease was changed from ${state.leaseMs} ms to ${leaseMs} ms.`),
  );
}

function settleLease(state: ControlState, { token, setAt }: CommandOf<"settleLease">): Applied {
  if (!tokensEqual(token, state.lastGranted?.token ?? null)) return refuseToken(state, "settleLease", token);
  // Keep the ceiling if the lease length has changed again, because the holder may have used the intermediate value.
  if (setAt !== state.leaseSetAt) return refuse(state, "lease-changed", "the lease was changed again meanwhile");
  return accept({ ...state, leaseCeilingMs: state.leaseMs });
}

function amendRecruit(state: ControlState, command: CommandOf<"amendRecruit">, place: Place): Applied {
  const { token, target, allowDataLoss } = command;
  if (!tokensEqual(token, state.current)) return refuseToken(state, "amendRecruit", token);
  if (state.phase.kind !== "recruit") return refusePhase(state, "amendRecruit");
  if (target !== null && !isElectable(memberById(state, target))) return refuseTarget(state, target);
  const { phase } = state;
  // The entry in history also records that an operator wants this target, which the leader may have picked by itself.
  const isOnRecord = target === null || (state.protocol ?? 0) < 7 || isOperatorsTarget(state, phase);
  const isSame = phase.target === target && phase.allowDataLoss === allowDataLoss;
  if (isSame && isOnRecord) return accept(state, { ok: true, token });
  const next: ControlState = { ...state, phase: { ...phase, target, allowDataLoss } };
  const name = target === null ? null : nodeName(state, target);
  return accept(note(next, command, place, token, name, command.text), { ok: true, token });
}
