/** How removals and rotations change the record of the credentials. */

import { conflictOf, exclusionOf, staleStep } from "../../../control/operations/conflict.js";
import { nextOperationId } from "../../../control/operations/progress.js";
import type { ControlState } from "../../../control/state/control-state.js";
import type { Member } from "../../../control/state/member.js";
import { type Applied, accept, type CommandOf, note, type Place } from "../../../control/state/outcome.js";
import { memberById } from "../../../control/state/queries.js";
import { credentialNames, credentials } from "./names.js";
import { type CredentialRecord, withinReach } from "./record.js";
import { activeRotation } from "./rotation.js";

/** The newest ones hold everything that older ones do. */
const removedKept = 16;

const emptyRecord: CredentialRecord = { removed: [], unfinished: [], leftOut: [], freshFrom: 0 };

function changed(state: ControlState, change: (record: CredentialRecord) => Partial<CredentialRecord>): ControlState {
  const record = state.credentials ?? emptyRecord;
  return { ...state, credentials: { ...record, ...change(record) } };
}

/** A witness counts like a data node, because any member can obtain all credentials. */
export function withRemovedNode(state: ControlState, { id, name }: Pick<Member, "id" | "name">): ControlState {
  return changed(withNodeEnrolled(state, name), ({ removed }) => ({
    removed: [...removed.filter((other) => other.id !== id), { id, name, holds: credentials }].slice(-removedKept),
    freshFrom: nextOperationId(state),
  }));
}

export function afterRemoval(before: ControlState, command: CommandOf<"removeMember">, applied: Applied): Applied {
  const member = command.keepsCredentials && applied.outcome.ok ? memberById(before, command.id) : undefined;
  return member === undefined ? applied : { ...applied, state: withRemovedNode(applied.state, member) };
}

export function withNodeEnrolled(state: ControlState, name: string): ControlState {
  if (!state.credentials?.leftOut.includes(name)) return state;
  return changed(state, ({ leftOut }) => ({ leftOut: leftOut.filter((other) => other !== name) }));
}

export function rotationProgress(state: ControlState, command: CommandOf<"rotationProgress">, place: Place): Applied {
  const active = activeRotation(state);
  if (active === undefined || conflictOf(state, command.step) !== null)
    return { state, outcome: staleStep(command.step) };
  const { plan, step } = active;
  if (step.action === "restrict") {
    const begun = changed(state, ({ removed, unfinished, freshFrom }) => ({
      // Until now, a machine with the secret was admitted.
      freshFrom: removed.some(({ holds }) => holds.includes("secret")) ? active.id : freshFrom,
      removed: removed.map((node) => ({ ...node, holds: withinReach(node) })),
      unfinished: credentials.filter(
        (credential) => unfinished.includes(credential) || plan.credentials.includes(credential),
      ),
      ...(plan.roles.length > 0 && { rotatedRoles: plan.roles }),
    }));
    const joinTokens = state.joinTokens?.map((token) => ({ ...token, revoked: true }));
    return accept({ ...begun, ...(joinTokens && { joinTokens }) });
  }
  if (step.action === "share")
    return accept(changed(state, ({ leftOut }) => ({ leftOut: [...new Set([...leftOut, ...plan.skipped])] })));
  if (step.action !== "drop" || !state.credentials?.unfinished.includes(step.credential)) return accept(state);
  const { credential } = step;
  const ended = changed(state, ({ removed, unfinished }) => ({
    removed: removed
      .map((node) => ({ ...node, holds: node.holds.filter((held) => held !== credential) }))
      .filter(({ holds }) => holds.length > 0),
    unfinished: unfinished.filter((other) => other !== credential),
  }));
  return accept(note(ended, command, place, null, null, `A rotation has replaced ${credentialNames[credential]}.`));
}

/** The operator has replaced the credentials by hand, or trusts the removed machines. */
export function dismissRotation(state: ControlState, command: CommandOf<"dismissRotation">, place: Place): Applied {
  const conflict = activeRotation(state) && exclusionOf(state);
  if (conflict) return { state, outcome: conflict };
  const { removed, unfinished, leftOut } = state.credentials ?? emptyRecord;
  if (removed.length + unfinished.length + leftOut.length === 0) return accept(state);
  const cleared = changed(state, () => ({ ...emptyRecord, freshFrom: nextOperationId(state) }));
  const text = `The warnings about the credentials were dismissed by ${command.requestedBy}.`;
  return accept(note(cleared, command, place, null, null, text));
}
