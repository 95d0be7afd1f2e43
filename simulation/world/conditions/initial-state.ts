/** The replicated state that a simulated cluster starts with. */

import { protocols } from "../../../src/control/consensus/protocol.js";
import { applyCommand } from "../../../src/control/consensus/state.js";
import { asStandbyCluster } from "../../../src/control/standby-cluster/apply.js";
import type { ControlState } from "../../../src/control/state/control-state.js";
import { emptyControlState } from "../../../src/control/state/control-state.js";
import type { CommandBody } from "../../../src/control/state/entries.js";
import type { Member } from "../../../src/control/state/member.js";
import { effectiveTags } from "../../../src/control/state/queries.js";
import type { Tags } from "../../../src/control/state/tags.js";
import { remoteDsn, withSite } from "./addresses.js";
import type { ClusterKnobs } from "./knobs.js";

export const defaultTags = { nofailover: false, failoverPriority: 100, nosync: false, noloadbalance: false };
export const system = { systemIdentifier: "1", serverMajor: 15 };

export function newMember(id: number, kind: Member["kind"]): Omit<Member, "id"> {
  const name = `n${id}`;
  const addresses = { address: `${name}:1`, dsn: kind === "data" ? `host=${name}` : "", httpAddress: null };
  return { name, incarnation: `disk ${id}`, ...addresses, kind, tags: defaultTags };
}

/** All voters are members, and there is no primary yet. A single voter starts empty and bootstraps the cluster itself. */
export function initialState(voters: number, leaseMs: number, knobs: ClusterKnobs): ControlState {
  let state = emptyControlState();
  if (voters === 1) return state;
  const apply = (command: CommandBody) => {
    state = applyCommand(state, { ...command, atMs: 0, by: "" }, { term: 1, index: 1 }).state;
  };
  const isOld = knobs.oldAgents.length > 0;
  apply({
    type: "bootstrap",
    clusterId: "c",
    ...system,
    leaseMs,
    member: newMember(1, "data"),
    ...(isOld
      ? { protocol: protocols.oldest }
      : { protocol: protocols.newest, mode: knobs.quorum ? "quorum" : "async" }),
  });
  for (let id = 2; id <= voters; id++) {
    apply({ type: "addMember", ...system, member: newMember(id, id > voters - knobs.witnesses ? "witness" : "data") });
  }
  if (knobs.sites !== null) {
    for (const member of state.members) apply({ type: "updateMember", member: withSite(member, member.id) });
    apply({ type: "configure", base: 0, document: knobs.sites.document, summary: "" });
  }
  if (knobs.swaps?.startsAsStandby) {
    state = asStandbyCluster(state, { term: 1, index: 1 }, { dsn: remoteDsn, slot: "standby", restoreCommand: null });
  }
  if (isOld && knobs.quorum) apply({ type: "durabilityMode", mode: "quorum" });
  return knobs.wasForced ? { ...state, superseded: ["old"] } : state;
}

/** Makes a node electable again. It keeps its site and its upstream. */
export function clearedTags({ novote: _, delayed: _delayed, ...tags }: Tags): Tags {
  return effectiveTags({ ...tags, nofailover: false, nosync: false });
}
