/**
 * Applies the features' rules to log entries, so that a bug in them cannot stop a node or change the core's state.
 *
 * If a feature's code throws, the node cannot know what the other members made of the entry, because they may run a release
 * without the bug. It therefore neither accepts nor refuses the entry. It leaves that feature's field as it was, marks it as
 * `unapplied`, and skips the feature's later entries. The field is then older than on the other members, but never a
 * different history. For example, if entry 40 revokes a pooler's key and throws, `poolerKeys` stays as of entry 39 while
 * failovers go on. No snapshot is taken of such a state, so the next agent tries entry 40 again.
 */

import { featureEntry, featureWithEntry, type StateFeature, stateFeatures } from "../features.js";
import type { ControlState } from "../state/control-state.js";
import type { Command } from "../state/entries.js";
import { type Applied, type Place, refuse } from "../state/outcome.js";
import { parse } from "../values/schema.js";

/** Enforces invariant same-state-everywhere. */
export function applyFeatureEntry(state: ControlState, command: Command, place: Place): Applied {
  const rules = featureEntry(command);
  const feature = featureWithEntry(command.type);
  if (feature === undefined || isUnapplied(state, feature)) return notApplied(state, command.type);
  try {
    const applied = rules.apply(state, command, place);
    requireOwnChanges(feature, state, applied.state);
    return applied;
  } catch (cause) {
    return leaveUnapplied(state, feature, command.type, place, cause);
  }
}

/** Adds the features' effects to an entry that has been applied. The outcome remains that of the entry. */
export function withFeatureEffects(before: ControlState, command: Command, place: Place, applied: Applied): Applied {
  let { state } = applied;
  for (const feature of stateFeatures.parts) {
    if (feature.afterEntry === undefined || isUnapplied(state, feature)) continue;
    try {
      const next = feature.afterEntry(before, command, { ...applied, state }).state;
      requireOwnChanges(feature, state, next);
      state = next;
    } catch (cause) {
      state = leaveUnapplied(state, feature, command.type, place, cause).state;
    }
  }
  return state === applied.state ? applied : { ...applied, state };
}

/** Marks the feature's field as ending before this entry, unless it has ended earlier. */
export function leaveUnapplied(
  state: ControlState,
  feature: StateFeature,
  type: string,
  { index }: Place,
  cause: unknown,
): Applied {
  const name = feature.field?.name ?? "";
  return notApplied({ ...state, unapplied: { [name]: { index, type, cause }, ...state.unapplied } }, type);
}

export function isUnapplied({ unapplied }: ControlState, { field }: StateFeature): boolean {
  return unapplied?.[field?.name ?? ""] !== undefined;
}

function notApplied(state: ControlState, type: string): Applied {
  return refuse(state, "feature-failed", `${type}: an internal error keeps this node from applying the entry`);
}

/** @throws if the feature has changed a field of another, or has left its own in a form that no snapshot could hold */
function requireOwnChanges({ field }: StateFeature, before: ControlState, after: ControlState): void {
  if (after === before) return;
  const allowed: ReadonlyArray<string | undefined> = ["history", field?.name, ...(field?.alsoChanges ?? [])];
  const names = Object.keys({ ...before, ...after }) as Array<keyof ControlState>;
  const foreign = names.find((name) => before[name] !== after[name] && !allowed.includes(name));
  if (foreign !== undefined) throw new Error(`a feature may not change the field "${foreign}"`);
  if (field !== undefined && after[field.name] !== undefined) parse(field.schema, after[field.name], field.name);
}
