/** Maintenance takes one node out of failovers, synchronous commits and load balancing. */

import type { ControlState } from "../state/control-state.js";
import type { Member } from "../state/member.js";
import { type Applied, accept, type CommandOf, note, type Place, refuse, refuseUnknown } from "../state/outcome.js";
import { currentHolder, memberById } from "../state/queries.js";

export function maintenance(state: ControlState, command: CommandOf<"maintenance">, place: Place): Applied {
  const { id, on } = command;
  const member = memberById(state, id);
  if (member === undefined) return refuseUnknown(state, id);
  if ((member.maintenance !== undefined) === on) return accept(state);
  if (on && currentHolder(state) === id) {
    return refuse(state, "is-primary", `${member.name} is the primary: switch over to another node first`);
  }
  // Refuse during a failover, because this node may be the only one that can be promoted.
  if (on && state.phase.kind !== "steady") {
    return refuse(state, "in-progress", "cannot start maintenance while a failover is in progress");
  }
  const { maintenance: _, ...rest } = member;
  const changed: Member = on ? { ...rest, maintenance: { sinceMs: command.atMs } } : rest;
  const next = { ...state, members: state.members.map((other) => (other.id === id ? changed : other)) };
  const text = on
    ? `Node ${member.name} was taken out for maintenance by a command on node ${command.by}.`
    : `The maintenance of node ${member.name} was ended by a command on node ${command.by}.`;
  return accept(note(next, command, place, null, member.name, text));
}

/**
 * Returns `member` with the maintenance flag of `known`. Only the operator sets that flag, so a record that a node
 * publishes about itself must not change it.
 */
export function withMaintenanceOf(known: Member | undefined, member: Member): Member {
  const { maintenance: _, ...rest } = member;
  return known?.maintenance === undefined ? rest : { ...rest, maintenance: known.maintenance };
}
