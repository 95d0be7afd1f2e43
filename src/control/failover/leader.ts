/**
 * The failover state machine: a table of what the Raft leader does next. The first row whose condition holds is taken.
 * Every proposal is a compare-and-set, so repeating one is harmless. Nothing is decided until the leader's own no-op entry
 * is committed and applied.
 *
 * A failover passes through the phases recruit (standbys report), promoted (a node is chosen, but is still in recovery),
 * granted (it may take the lease and end recovery) and steady (it has opened). D and W are defined in `lease.ts`, and section
 * numbers refer to docs/internals/protocol.md.
 */

import type { NodeId } from "../../raft/types.js";
import { hasStoppedWriting } from "../generation/rules.js";
import type { ClusterStop } from "../state/generation.js";
import type { FailoverReason, Phase } from "../state/promotion.js";
import {
  currentHolder,
  describeUnelectable,
  isElectable,
  isReleased,
  memberById,
  nodeName,
  unclaimedPermit,
} from "../state/queries.js";
import type { LeaderAction, LeaderInput } from "./decisions.js";
import { elect } from "./election/elect.js";
import { afterFullVolume } from "./full-volume.js";
import { giveWay, giveWayAfterAttempts, isWorseConnected } from "./give-way.js";
import {
  hasAlternative,
  hasDeclined,
  holderName,
  isAwaitingRejoins,
  isHolderBack,
  isJustGranted,
  isPromotedSilent,
  isRestarting,
  isSwitchingOver,
  isSwitchoverLate,
  mayHolderResume,
  openTimeoutMs,
  openTimeoutStartMs,
} from "./holder.js";
import { setChange, whyCommitsWait } from "./quorum/set-change.js";
import { setForPromotion } from "./quorum/sync-set.js";
import { isPrimaryLost } from "./silence.js";
import { isInterim, returnToPreferredSite } from "./sites/preference.js";
import { electStandbyLeader, whyNoStandbyLeader } from "./standby-leader.js";
import { replacementOfStranded } from "./stranded.js";
import { postponesQuorumMode, surrenderVote } from "./surrendered-vote.js";
import { plannedLimitMs } from "./switchover.js";
import { replacementOfUnreachable } from "./unreachable.js";
import { membershipChange } from "./voters.js";
import { whyNotElected, whyNotOpen, whyPrimaryIsAwaited } from "./waits.js";

export interface FailoverRow {
  readonly name: string;
  readonly phases: ReadonlyArray<Phase["kind"]>;
  /** The condition in words, for the reader of this table. */
  readonly when: string;
  /** The action when the row's condition holds, else null. */
  readonly act: (input: LeaderInput) => LeaderAction | null;
}

export function decideLeader(input: LeaderInput): LeaderAction {
  if (!input.raft.termCommitted) {
    return { type: "wait", text: "waiting for the Raft leader to apply its log", isRoutine: true };
  }
  if (input.state.clusterId === "") return wait("waiting for the cluster to be bootstrapped");
  if (input.state.standby !== undefined) {
    return electStandbyLeader(input) ?? membershipChange(input) ?? wait(whyNoStandbyLeader(input));
  }
  if (input.state.stop !== undefined) return whileStopped(input, input.state.stop);
  for (const row of failoverTable) {
    if (!row.phases.includes(input.state.phase.kind)) continue;
    const action = row.act(input);
    if (action !== null) return action;
  }
  if (input.state.phase.kind !== "empty") return wait("");
  return wait(`no node can become the first primary: ${describeUnelectable(input.state.members)}`);
}

const everyPhase: ReadonlyArray<Phase["kind"]> = ["empty", "steady", "recruit", "promoted", "granted"];

export const failoverTable: readonly FailoverRow[] = [
  // Begin: the cluster needs a new primary.
  {
    name: "bootstrap",
    phases: ["empty"],
    when: "a data node is registered",
    act: (input) =>
      input.state.members.some(isElectable) ? begin(input, "bootstrap", "Choosing the first primary.") : null,
  },
  {
    name: "switchover",
    phases: ["steady"],
    when: "the holder has shut down for the switchover and released its lease",
    act: (input) => (isReleased(input.state) && input.state.handover !== null ? beginSwitchover(input) : null),
  },
  {
    name: "restarted while paused",
    phases: ["steady", "granted"],
    when: "paused, the holder has released its lease, and its server is heard of as a standby again; one that had not opened yet, after the retry delay",
    act: (input) =>
      input.state.paused && isReleased(input.state) && mayHolderResume(input) && !isJustGranted(input)
        ? begin(
            input,
            "released",
            `Node ${holderName(input)} was restarted while automatic failover is paused: it becomes primary again.`,
            currentHolder(input.state),
          )
        : null,
  },
  {
    name: "permit unused",
    phases: ["steady"],
    when: "the holder has started as a standby without claiming its restart permit",
    act: (input) => {
      if (unclaimedPermit(input.state) === null || !isHolderBack(input)) return null;
      if (input.state.paused && !mayHolderResume(input)) return null;
      const holder = currentHolder(input.state);
      const text = `Node ${holderName(input)} started as a standby instead of restarting in place.`;
      return input.state.paused ? begin(input, "released", text, holder) : automatic(input, "released", text);
    },
  },
  {
    name: "released",
    phases: ["steady"],
    when: "the holder has released its lease",
    act: (input) =>
      isReleased(input.state)
        ? automatic(
            input,
            "released",
            `Node ${holderName(input)} has stopped accepting writes. Choosing a new primary.`,
          )
        : null,
  },
  {
    name: "lease expired",
    phases: ["steady"],
    when: "the lease and the failover delay are over, another node can be promoted, and no switchover or restart explains the silence",
    act: (input) =>
      isPrimaryLost(input) && hasAlternative(input) && !isSwitchingOver(input) && !isRestarting(input)
        ? automatic(
            input,
            "lease-expired",
            `Node ${holderName(input)} has stopped responding as the primary. Choosing a new primary.`,
          )
        : null,
  },
  {
    name: "stranded",
    phases: ["steady"],
    when: "quorum mode, too few standbys can connect to the primary, and enough of them can connect to one another",
    act: (input) => {
      const target = input.state.paused ? undefined : replacementOfStranded(input);
      if (target === undefined) return null;
      const text = `Commits wait because too few standbys can connect to ${holderName(input)}; moving the primary to ${target.name}.`;
      return begin(input, "not-renewed", text, target.id);
    },
  },
  {
    name: "unreachable",
    phases: ["steady"],
    when: "nobody can connect to the primary, and a standby that accepts connections can take over without losing a commit",
    act: (input) => {
      const target = input.state.paused ? undefined : replacementOfUnreachable(input);
      if (target === undefined) return null;
      const text = `No node can connect to ${holderName(input)} at its address; moving the primary to ${target.name}.`;
      return begin(input, "not-renewed", text, target.id);
    },
  },
  {
    name: "switchover stuck",
    phases: ["steady"],
    when: "the holder has reported no preparation for max(2 D, 10 s) and still renews",
    act: (input) => {
      const { handover } = input.state;
      if (handover === null || !isSwitchoverLate(input) || input.silence !== null) return null;
      const limit = `${plannedLimitMs(input.state.leaseMs) / 1000} s`;
      const text = `The switchover was canceled: ${holderName(input)} was not ready to stop within ${limit}. It must complete a checkpoint first, and remains the primary.`;
      return propose({ type: "cancelHandover", from: handover.from, text });
    },
  },
  // Choose a node, begin again if it fails to open, and grant it the lease.
  {
    name: "promote",
    phases: ["recruit"],
    when: "the reports are sufficient and somebody qualifies",
    act: promoteBest,
  },
  {
    name: "promoted is gone",
    phases: ["promoted", "granted"],
    when: "the promoted node was not heard of for W, and somebody else can be promoted",
    act: (input) =>
      isPromotedSilent(input) && hasAlternative(input)
        ? automatic(
            input,
            "not-renewed",
            `Node ${holderName(input)} was promoted but cannot be reached. Choosing again.`,
          )
        : null,
  },
  {
    name: "released unopened",
    phases: ["granted"],
    when: "the promoted node gave its lease back before it opened, and the retry delay has passed",
    act: (input) =>
      isReleased(input.state) && !isJustGranted(input)
        ? automatic(input, "released", `Node ${holderName(input)} gave up its promotion. Choosing again.`)
        : null,
  },
  {
    name: "not open in time",
    phases: ["promoted", "granted"],
    when: "not open within max(4 D, 10 s) of the grant or of its last reported wait, doubled for each attempt, unless it has written its marker and waits for a standby to rejoin",
    act: (input) => {
      const overdueMs = input.now - openTimeoutStartMs(input) - openTimeoutMs(input);
      if (overdueMs <= 0 || hasDeclined(input) || isAwaitingRejoins(input)) return null;
      const text = `Node ${holderName(input)} was promoted but did not become writable in time. Choosing again.`;
      return giveWayAfterAttempts(input, overdueMs) ?? automatic(input, "open-timeout", text);
    },
  },
  {
    name: "grant",
    phases: ["promoted"],
    when: "no earlier lease can be running (hold and W are over, or the last one was released)",
    act: (input) =>
      input.mayGrant.ok && input.state.current !== null ? propose({ type: "grant", token: input.state.current }) : null,
  },
  // Adjust the durability set, the members and the Raft leadership.
  {
    name: "set change",
    phases: ["steady", "granted"],
    when: "quorum mode, and the durability set is not what it should be or its promise is not in force (section 6)",
    act: (input) => (postponesQuorumMode(input) ? null : setChange(input)),
  },
  {
    name: "preferred site",
    phases: ["steady"],
    when: "the holder is an interim primary, and a node in the preferred site has caught up within a minute",
    act: returnToPreferredSite,
  },
  {
    name: "membership",
    phases: everyPhase,
    when: "the Raft configuration differs from the members, or a learner has caught up",
    act: membershipChange,
  },
  {
    name: "surrender vote",
    phases: ["steady"],
    when: "asynchronous mode, the primary renews, and a voter in maintenance has stopped (section 13)",
    act: surrenderVote,
  },
  {
    name: "transfer",
    phases: ["steady"],
    when: "the holder has been open for D/4, renews, is a caught-up voter and not the leader",
    act: transfer,
  },
  {
    name: "give way",
    phases: ["steady", "recruit"],
    when: "commits have been impossible for max(4 D, 12 s), and another voter hears a member that the leader does not",
    act: giveWay,
  },
  // Otherwise, say what the leader is waiting for.
  {
    name: "wait for reports",
    phases: ["recruit"],
    when: "otherwise",
    act: (input) => {
      const { phase } = input.state;
      const why = phase.kind === "recruit" ? whyNotElected(input, phase) : null;
      return why === null ? null : wait(why);
    },
  },
  {
    name: "wait for the grant",
    phases: ["promoted"],
    when: "otherwise",
    act: (input) => wait(`${holderName(input)} will be promoted as soon as it is safe: ${input.mayGrant.why}`),
  },
  {
    name: "wait for the opening",
    phases: ["granted"],
    when: "otherwise",
    act: (input) => wait(whyNotOpen(input)),
  },
  {
    name: "wait for the primary",
    phases: ["steady"],
    when: "the primary does not accept writes, and no failover can begin or would help",
    act: (input) => {
      const why = whyPrimaryIsAwaited(input);
      return why === null ? null : wait(why);
    },
  },
  {
    name: "wait for standbys",
    phases: ["steady"],
    when: "quorum mode, and for longer than a lease fewer standbys of the set stream than a commit waits for",
    act: (input) => {
      const why = whyCommitsWait(input);
      return why === null ? null : { type: "wait", text: why, commitsWait: true };
    },
  },
];

/**
 * Begins a failover unless automatic failover is paused, or waits after a full volume. It keeps the target of a forced switchover. The `failover` command
 * starts such a switchover if the primary still appears healthy, although it may have just failed.
 */
function automatic(input: LeaderInput, reason: FailoverReason, text: string): LeaderAction | null {
  const { paused, handover } = input.state;
  const target = handover?.drain?.force === true ? memberById(input.state, handover.target ?? 0) : undefined;
  const full = afterFullVolume(input);
  if (paused || full?.kind === "wait") return null;
  return begin(input, reason, text, isElectable(target) ? target.id : (full?.target ?? null));
}

function begin(input: LeaderInput, reason: FailoverReason, text: string, target: NodeId | null = null): LeaderAction {
  const from = input.state.current;
  return propose({ type: "begin", from, reason, target, waitLsn: null, allowDataLoss: false, text });
}

function beginSwitchover(input: LeaderInput): LeaderAction {
  const { state } = input;
  const asked = state.handover?.target ?? null;
  // The target may have been removed or tagged nofailover since; the switchover then goes to the best node.
  const target = asked !== null && isElectable(memberById(state, asked)) ? asked : null;
  const waitLsn = state.released?.shutdownLsn ?? null;
  const to = target === null ? "the most advanced node" : nodeName(state, target);
  const text = `Continuing the switchover from ${holderName(input)} to ${to}.`;
  return propose({
    type: "begin",
    from: state.current,
    reason: "switchover",
    target,
    waitLsn,
    allowDataLoss: false,
    text,
  });
}

function promoteBest(input: LeaderInput): LeaderAction | null {
  const { phase, current } = input.state;
  if (phase.kind !== "recruit" || current === null) return null;
  const election = elect(input, phase);
  if (!election.ready) return null;
  // Promote only when the whole log is applied. An unapplied entry could change the terms of the election, for example
  // by withdrawing the acceptance of loss.
  if (input.raft.applied < input.raft.lastIndex) return wait("waiting until everything in the log is applied");
  const { member, report } = election.best;
  const { token: parent, lsn } = report;
  const { text, loss, mayLoseCommits } = election;
  const set = setForPromotion(input, member);
  const told = {
    ...(loss && { loss }),
    ...(mayLoseCommits && { mayLoseCommits }),
    ...(set && { set }),
    ...(isInterim(input, phase, member) && { interim: true }),
  };
  const command = { type: "promote", token: current, node: member.id, parent, lsn, ...told, text } as const;
  // Propose the grant without waiting for the promotion to commit. The expiry of earlier leases does not depend on
  // which node is chosen.
  return input.mayGrant.ok ? { type: "propose", command, next: { type: "grant", token: current } } : propose(command);
}

/** The number of entries that Raft's leadership transfer can send in one append. */
const transferSlack = 16;

function transfer(input: LeaderInput): LeaderAction | null {
  const holder = currentHolder(input.state);
  if (holder === null || holder === input.selfId || input.state.handover !== null) return null;
  if (input.silence !== null) return null;
  // Wait a quarter of a lease, so that clients reconnect to the new primary first. A Raft election costs every node CPU
  // time.
  if (input.now - input.phaseSinceMs < input.state.leaseMs / 4) return null;
  if (!input.raft.voters.includes(holder) || input.raft.votersOutgoing.length > 0) return null;
  const progress = input.raft.progress.find(({ id }) => id === holder);
  // Require an acknowledged entry too, because a new leader presumes every peer active until it has had time to answer.
  if (progress === undefined || !progress.recentActive || progress.match === 0) return null;
  if (input.raft.lastIndex - progress.match > transferSlack || isReleased(input.state)) return null;
  // Stay the leader if the holder might not win. A failed election leaves the cluster without a leader, which can cost
  // the lease.
  if (input.gossip.get(holder)?.gossip.unresponsive === true || isWorseConnected(input, holder)) return null;
  return { type: "transfer", to: holder, text: `handing Raft leadership to ${holderName(input)}, the primary` };
}

function propose(command: Extract<LeaderAction, { type: "propose" }>["command"]): LeaderAction {
  return { type: "propose", command };
}

function wait(text: string): LeaderAction {
  return { type: "wait", text };
}

export function whileStopped(input: LeaderInput, { operation, isForced }: ClusterStop): LeaderAction {
  // After a forced stop, record the end of the lease once a grant would be safe. No renewal is accepted after such a
  // stop, so the same wait is enough.
  if (isForced && !hasStoppedWriting(input.state) && input.mayGrant.ok) {
    return { type: "propose", command: { type: "leaseEnded", operation } };
  }
  return membershipChange(input) ?? { type: "wait", text: `operation ${operation} has stopped the cluster` };
}
