/** Decides what a node must still do before its container stops. */
import { majorityOf } from "../../control/state/queries.js";
import type { MemberView, NodeView } from "../../control/view/node-view.js";
import {
  hasVote,
  isRoleChangeAdvancing,
  leadingMember,
  whyNoQuorum,
  whyNotPromoted,
} from "../../control/view/progress.js";

export type StopStep =
  | { readonly kind: "stop" | "leave" }
  /** `isNeeded` says that stopping now would cost the cluster its majority, or disturb a change of primary that advances. */
  | { readonly kind: "wait"; readonly why: string; readonly isNeeded: boolean }
  /** The best candidate comes first. */
  | { readonly kind: "switchover"; readonly candidates: readonly string[] };

/**
 * @param staying the nodes that the cluster is to have. If empty, all nodes may be stopping, so none waits for another.
 * @param hasUnloggedRows true if a switchover would lose rows, so that a primary that stays should restart in place
 */
export function nextStopStep(view: NodeView, staying: readonly string[], hasUnloggedRows = false): StopStep {
  const { self, members } = view;
  const stays = (name: string): boolean => staying.length === 0 || staying.includes(name);
  const wait = (why: string, isNeeded = false): StopStep =>
    staying.length === 0 ? { kind: "stop" } : { kind: "wait", why, isNeeded };
  if (self.state === "removed") {
    return self.raftRole === "none" ? { kind: "stop" } : wait("the other nodes still count this node's vote");
  }
  // There is no service to protect, and a restart may be the remedy.
  if (!view.quorum) return stays(self.name) ? { kind: "stop" } : wait(`this node ${whyNoQuorum(view)}`);
  const leading = leadingMember(view);
  if (leading === undefined || view.switchover !== undefined)
    return wait("the cluster is changing its primary", isRoleChangeAdvancing(view));

  const voters = members.filter(hasVote);
  const isUp = (member: MemberView): boolean =>
    member === leading || member.state === (member.role === "witness" ? "running" : "streaming");
  const others = voters.filter((member) => member.id !== self.id && isUp(member));
  const isNeeded = voters.some(({ id }) => id === self.id) && others.length < majorityOf(voters.length);
  if (leading.id === self.id && !((view.paused || hasUnloggedRows) && stays(self.name))) {
    // A rolling update reaches the first name last, so the role moves at most twice, and never back to older settings.
    const candidates = others
      .filter((member) => stays(member.name) && whyNotPromoted(member) === null)
      .sort((a, b) => b.tags.failoverPriority - a.tags.failoverPriority || a.name.localeCompare(b.name))
      .map(({ name }) => name);
    return candidates.length > 0 ? { kind: "switchover", candidates } : wait("no standby can take over", isNeeded);
  }
  if (!stays(self.name)) return { kind: "leave" };
  return isNeeded ? wait("too few of the other nodes are streaming", true) : { kind: "stop" };
}
