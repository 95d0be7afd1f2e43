/** What an optional feature adds to the replicated state. Every member applies it, whether or not the feature is in use. */

import type { ObjectEntries } from "valibot";
import type { Millis } from "../raft/types.js";
import { describeError } from "./errors.js";
import type { HeardGossip } from "./peers/heard.js";
import type { ConfigDocument, ConfigSection } from "./state/config.js";
import type { ControlState } from "./state/control-state.js";
import type { Command, CoreEntry } from "./state/entries.js";
import type { Definition } from "./state/operations/definition.js";
import type { Applied, CommandOf, Place } from "./state/outcome.js";
import { type Finding, type PlacedFinding, warning } from "./values/findings.js";
import type { Schema } from "./values/schema.js";
import { Seam } from "./values/seam.js";
import type { NodeView } from "./view/node-view.js";

interface EntryRules<C> {
  readonly fields: ObjectEntries;
  apply(state: ControlState, command: C, place: Place): Applied;
}

export interface StateFeature {
  readonly entries?: { readonly [K in Exclude<Command["type"], CoreEntry["type"]>]?: EntryRules<CommandOf<K>> };
  /** Its field of the state. Snapshots have a fixed order, in which it comes `after` that field of the core. */
  readonly field?: {
    readonly name: keyof ControlState;
    readonly after: keyof ControlState;
    readonly schema: Schema<unknown>;
    /** The fields of the core that its entries may change, besides the history. No failover may depend on them. */
    readonly alsoChanges?: readonly "joinTokens"[];
  };
  /** Its field of gossip, which no election reads. */
  readonly gossipField?: string;
  readonly operations?: Readonly<Record<string, Definition>>;
  readonly configSection?: ConfigSection;
  /** Adds to the effect of one of the core's entries. */
  afterEntry?(before: ControlState, command: Command, applied: Applied): Applied;
  afterForceQuorum?(state: ControlState, revokesKeys: boolean): ControlState;
  /** Adds what the feature's own commands have set to a document that replaces the cluster configuration. */
  completeConfig?(state: ControlState, document: ConfigDocument): ConfigDocument;
  /** @throws ConfigError if the feature could not work with this cluster configuration */
  checkConfig?(state: ControlState, document: ConfigDocument): void;
  view?(state: ControlState, gossip: HeardGossip, wallMs: Millis): Partial<NodeView>;
  /** About the cluster as a whole. */
  findings?(view: NodeView): Finding[];
  /** Returns the one of `all` that explains `finding`, as the rules in diagnosis/causes.ts do. */
  causeOf?(finding: PlacedFinding, all: readonly PlacedFinding[], view: NodeView): PlacedFinding | undefined;
  /** True if nodes can be cloned from the source "repository". */
  hasRepository?(view: NodeView): boolean;
}

export const stateFeatures = new Seam<StateFeature>();

export const featureEntries = stateFeatures.derive(
  () => stateFeatures.merge(({ entries }) => entries) as Readonly<Record<string, EntryRules<Command>>>,
);

export function featureEntry({ type }: Pick<Command, "type">): EntryRules<Command> {
  const rules = featureEntries()[type];
  if (rules === undefined) throw new Error(`this build has no feature for log entry "${type}"`);
  return rules;
}

export function featureWithEntry(type: string): StateFeature | undefined {
  return stateFeatures.parts.find(({ entries = {} }) => Object.hasOwn(entries, type));
}

/** The finding for an exception in an optional part. HTTP clients do not see its message, which could quote anything. */
export function featureFailure(part: string, error: unknown): Finding {
  const publicProblem = `an internal error has interrupted ${part}`;
  const fix =
    "Failovers still work, and the agent keeps trying. Report the error, with the stack trace from the server log. " +
    "If it lasts, reinstall or upgrade pg_replica and restart this node.";
  return { ...warning("feature", part, `${publicProblem}: ${describeError(error)}`, fix), publicProblem };
}

/** Collects the features' findings about the cluster. One that throws must not hide the findings of the core. */
export function featureFindings(view: NodeView): Finding[] {
  return stateFeatures.parts.flatMap((feature) => {
    try {
      return feature.findings?.(view) ?? [];
    } catch (error) {
      return featureFailure("the checks of a feature", error);
    }
  });
}

/** See `StateFeature.causeOf`. If that throws, the finding is shown on its own. */
export function featureCause(...args: Parameters<NonNullable<StateFeature["causeOf"]>>): PlacedFinding | undefined {
  try {
    return stateFeatures.parts.flatMap((feature) => feature.causeOf?.(...args) ?? [])[0];
  } catch {
    return undefined;
  }
}

export function hasRepository(view: NodeView): boolean {
  return stateFeatures.parts.some((feature) => feature.hasRepository?.(view));
}
