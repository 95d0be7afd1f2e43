/** Decides from another member's view whether a node whose data directory was emptied may clone the cluster. */

import { areKnown } from "../values/node-facts.js";
import type { Token } from "../values/token.js";
import type { MemberView, NodeView } from "../view/node-view.js";
import { leadingMember, whyNoQuorum } from "../view/progress.js";
import { describeIncompleteSource } from "./volumes/findings.js";

export type RecloneVerdict =
  | {
      readonly kind: "reclone";
      readonly view: NodeView;
      readonly source: MemberView;
      readonly token: Token;
      readonly systemIdentifier: string;
    }
  | { readonly kind: "removed" }
  | { readonly kind: "wait"; readonly why: string };

export function judgeReclone(
  view: NodeView,
  node: { readonly name: string; readonly clusterId: string },
): RecloneVerdict {
  const wait = (why: string): RecloneVerdict => ({ kind: "wait", why });
  const { clusterId, systemIdentifier } = view;
  if (clusterId !== node.clusterId || systemIdentifier === null) return wait("it belongs to another cluster");
  if (!view.quorum) return wait(`it ${whyNoQuorum(view)}`);
  const source = leadingMember(view);
  // Wait if this node is itself named as the primary, which it remains until the cluster has chosen another.
  if (source === undefined || source.name === node.name || view.phase !== "steady" || view.token === null) {
    return wait("the cluster has no primary to clone");
  }
  if (!view.members.some(({ name }) => name === node.name)) return { kind: "removed" };
  if (!areKnown(source.facts)) {
    return wait(`it has no current results of the checks on "${source.name}"; if that lasts, run "pg_replica doctor"`);
  }
  // Do not clone a source that lacks a volume. That would replace this node's tablespaces, which may be the last to
  // have that data.
  if (source.facts?.lacksVolume) {
    return wait(describeIncompleteSource(source.name));
  }
  // Do not clone a primary that differs from a correct standby. The clone would have the wrong rows without the record
  // of them, and would then outvote that standby in a comparison.
  const isCorrectStandby = ({ name, role, facts }: MemberView) =>
    role === "standby" && name !== node.name && !facts?.differs;
  if (source.facts?.differs && view.members.some(isCorrectStandby)) {
    return wait(`"pg_replica compare" found that the primary "${source.name}" differs; switch over to a standby`);
  }
  return { kind: "reclone", view, source, token: view.token, systemIdentifier };
}
