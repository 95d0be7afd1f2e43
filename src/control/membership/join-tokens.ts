/** Join tokens in the replicated state. Only hashes are stored, so the log and snapshots reveal no token. */

import type { Millis } from "../../raft/types.js";
import { activeOperation } from "../operations/progress.js";
import type { ControlState } from "../state/control-state.js";
import type { JoinToken } from "../state/member.js";
import { definitionOf } from "../state/operations/kinds.js";
import {
  type Applied,
  accept,
  type CommandOf,
  note,
  type Place,
  type Refusal,
  refusal,
  refuse,
} from "../state/outcome.js";

export const maxTokenUses = 16;
export const maxTokenLifetimeSeconds = 30 * 86_400;
const maxTokens = 64;

/** The public name of a token, for `token list` and `token revoke`. */
export function joinTokenId(hash: string): string {
  return hash.slice(0, 8);
}

export function joinTokenStatus(token: JoinToken, nowMs: Millis): "valid" | "used" | "expired" | "revoked" {
  if (token.revoked) return "revoked";
  if (nowMs >= token.expiresMs) return "expired";
  return token.claims.length < token.uses ? "valid" : "used";
}

/** Returns why this machine may not use the token, or null. A machine may repeat its own claim. */
export function whyNotClaimable(state: ControlState, hash: string, machine: string, nowMs: Millis): Refusal | null {
  const token = findToken(state, hash);
  if (token === undefined) return unknownToken;
  const conflict = joinConflict(state);
  if (conflict !== null) return conflict;
  switch (joinTokenStatus(token, nowMs)) {
    case "revoked":
      return refusal("join-token-revoked", "the join token has been revoked");
    case "expired":
      return refusal("join-token-expired", "the join token has expired");
    case "used":
      return token.claims.some((claim) => claim.machine === machine)
        ? null
        : refusal("join-token-used", "the join token has already been used");
    case "valid":
      return null;
  }
}

const unknownToken = refusal("join-token-unknown", "the join token is not known to this cluster");
/** A token would hand the new credentials to whoever has created it with the old ones. */
function joinConflict(state: ControlState): Refusal | null {
  const active = activeOperation(state);
  const message = active && definitionOf(active.plan).refusesJoins;
  return message === undefined ? null : refusal("in-progress", message);
}

export function createJoinToken(state: ControlState, command: CommandOf<"createJoinToken">, place: Place): Applied {
  const { hash, expiresMs, uses, seal, atMs, by } = command;
  if (findToken(state, hash) !== undefined) return accept(state);
  const conflict = joinConflict(state);
  if (conflict !== null) return { state, outcome: conflict };
  let kept = state.joinTokens ?? [];
  // Spent tokens are kept while there is room, so that their holders get a specific error.
  if (kept.length >= maxTokens) {
    const spent = kept.find((token) => joinTokenStatus(token, atMs) !== "valid");
    if (spent === undefined)
      return refuse(state, "too-many-tokens", `there are already ${maxTokens} valid join tokens`);
    kept = kept.filter((token) => token !== spent);
  }
  const created = { hash, expiresMs, uses, ...(seal !== undefined && { seal }), revoked: false, claims: [] };
  const next = { ...state, joinTokens: [...kept, created] };
  return accept(note(next, command, place, null, null, `Join token ${joinTokenId(hash)} was created on node ${by}.`));
}

export function claimJoinToken(state: ControlState, command: CommandOf<"claimJoinToken">, place: Place): Applied {
  const { hash, machine, node, atMs } = command;
  const token = findToken(state, hash);
  const refused = whyNotClaimable(state, hash, machine, atMs);
  if (token === undefined || refused !== null) return { state, outcome: refused ?? unknownToken };
  if (token.claims.some((claim) => claim.machine === machine && claim.node === node)) return accept(state);
  const claims = [...token.claims.filter((claim) => claim.machine !== machine), { machine, node }];
  const text = `Node ${node} used join token ${joinTokenId(hash)}.`;
  return accept(note(withToken(state, { ...token, claims }), command, place, null, node, text));
}

export function revokeJoinToken(state: ControlState, command: CommandOf<"revokeJoinToken">, place: Place): Applied {
  const token = findToken(state, command.hash);
  if (token === undefined) return { state, outcome: unknownToken };
  if (token.revoked) return accept(state);
  const text = `Join token ${joinTokenId(token.hash)} was revoked on node ${command.by}.`;
  return accept(note(withToken(state, { ...token, revoked: true }), command, place, null, null, text));
}

function findToken(state: ControlState, hash: string): JoinToken | undefined {
  return state.joinTokens?.find((token) => token.hash === hash);
}

function withToken(state: ControlState, changed: JoinToken): ControlState {
  const joinTokens = (state.joinTokens ?? []).map((token) => (token.hash === changed.hash ? changed : token));
  return { ...state, joinTokens };
}
