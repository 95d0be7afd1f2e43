/**
 * The permit that lets a cleanly stopped primary start outside recovery and keep its token and timeline
 * (docs/internals/protocol.md section 12). Enforces invariant shutdown-continued-once.
 */

import type { NodeId } from "../../raft/types.js";
import type { ControlState } from "../state/control-state.js";
import { type Applied, accept, type CommandOf, note, type Place, refuse, refuseToken } from "../state/outcome.js";
import { currentHolder, isElectable, isReleased, nodeName, unclaimedPermit } from "../state/queries.js";
import { compareLsn } from "../values/lsn.js";
import { tokensEqual } from "../values/token.js";

/** After a stop of all nodes, how far apart they may start without emptying the unlogged tables. */
export const startTogetherMs = 120_000;

/** True if the leader would promote another node when this primary stops. */
export function wouldFailOver(state: ControlState, primary: NodeId): boolean {
  return !state.paused && state.members.some((member) => member.id !== primary && isElectable(member));
}

export function permitRestart(state: ControlState, command: CommandOf<"permitRestart">, place: Place): Applied {
  const { token, shutdownLsn } = command;
  const refused = refuseUnlessPrimary(state, command);
  if (refused !== null) return refused;
  const last = state.restartPermit;
  // Ignore a shutdown that is not later than the recorded one. A repeated entry, or one from a rolled-back disk, must
  // not renew a permit that has been claimed.
  if (last !== undefined && tokensEqual(last.token, token) && compareLsn(shutdownLsn, last.shutdownLsn) <= 0) {
    return accept(state);
  }
  const name = holderName(state);
  const text = `Node ${name} shut down cleanly and may restart as the primary.`;
  const next = { ...state, restartPermit: { token, shutdownLsn, claim: null } };
  return accept(note(next, command, place, token, name, text));
}

export function claimRestart(state: ControlState, command: CommandOf<"claimRestart">, place: Place): Applied {
  const { token, shutdownLsn, claim } = command;
  const refused = refuseUnlessPrimary(state, command);
  if (refused !== null) return refused;
  const permit = state.restartPermit;
  if (permit === undefined || !tokensEqual(permit.token, token) || permit.shutdownLsn !== shutdownLsn) {
    return refuse(state, "no-permit", `the primary's last shutdown was not at ${shutdownLsn}`);
  }
  if (permit.claim === claim) return accept(state);
  if (permit.claim !== null) return refuse(state, "no-permit", "the restart permit has already been used");
  const name = holderName(state);
  const next = { ...state, restartPermit: { ...permit, claim } };
  return accept(note(next, command, place, token, name, `Node ${name} is restarting as the primary.`));
}

/** Returns `released` as of a `begin` entry. The new token makes an unclaimed permit unusable, so it counts as a release. */
export function releasedAtBegin(state: ControlState): ControlState["released"] {
  const permit = unclaimedPermit(state);
  return permit === null ? state.released : { token: permit.token, shutdownLsn: permit.shutdownLsn };
}

function refuseUnlessPrimary(
  state: ControlState,
  command: CommandOf<"permitRestart" | "claimRestart">,
): Applied | null {
  if (!tokensEqual(command.token, state.current)) return refuseToken(state, command.type, command.token);
  if (state.phase.kind !== "steady") return refuse(state, "no-permit", "the primary has not opened yet");
  return isReleased(state) ? refuse(state, "no-permit", "the primary has released its lease") : null;
}

function holderName(state: ControlState): string {
  return nodeName(state, currentHolder(state) ?? 0);
}
