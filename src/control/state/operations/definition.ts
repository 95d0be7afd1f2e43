/** What the replicated state knows about a kind of operation, and the parts that every plan has. */
import * as v from "valibot";
import type { Millis } from "../../../raft/types.js";
import * as s from "../../values/schema.js";

export interface BaseStep {
  readonly action: string;
  /** The node that the step changes or waits for. */
  readonly node: string;
  /** An imperative phrase, such as "restart db2". */
  readonly text: string;
}

/** What the operator agreed to. It does not change while the operation runs. */
export interface BasePlan<S extends BaseStep = BaseStep> {
  readonly kind: string;
  readonly steps: readonly S[];
  /** How long each wait within a step may last. */
  readonly timeoutMs: Millis;
}

/** Every node applies these rules, so they cannot change once a release has the kind. */
export interface Definition<P extends BasePlan = BasePlan, Action = P["steps"][number]["action"]> {
  /** Such as "rolling restart". */
  readonly title: string;
  readonly planSchema: s.Schema<P> & { readonly entries: { readonly kind: { readonly literal: string } } };
  /** After a failure, the operation stays active until its runner has rolled it back, as it does after a cancellation. */
  readonly rollsBack?: true;
  /** Once this step has completed, a failed step is retried, nothing is rolled back, and a cancellation is refused. */
  readonly pointOfNoReturn?: Action;
  /** The steps past that point at which a cancellation is accepted after all. It skips the remaining steps. */
  readonly dispensable?: readonly Action[];
  /** The same, but only while the step is being retried. */
  readonly dispensableOnFailure?: readonly Action[];
  /** Steps whose duration has no bound, so that `doctor` does not take them for stuck. */
  readonly lengthy?: readonly Action[];
  /** Steps whose warnings describe work left to the operator. `doctor` repeats them until they are dismissed. */
  readonly leavesWork?: readonly Action[];
  /** It replaces the database (docs/internals/generations.md). Each node that runs one of its tasks later runs `undo`, or swaps. */
  readonly stagesData?: true;
  /** Switchovers and restarts do not conflict with it. */
  readonly toleratesRestarts?: true;
  /** The operation may start during a failover or an outage. */
  readonly needsNoPrimary?: true;
  /** The CLI runs its steps if the cluster cannot, because its nodes do not authenticate each other. */
  readonly runsInCli?: true;
  /** The message with which join tokens are refused while it is active. */
  readonly refusesJoins?: string;
  /** True if it waits for the operator or for a node that is down, and may be canceled so that a machine can be replaced. */
  yieldsToReplacement?(plan: P, action: Action, isDown: (node: string) => boolean): boolean;
  /** The steps during which clients are kept waiting, and whether they also wait once the new primary has opened. */
  pause?(plan: P): { readonly during: readonly Action[]; readonly limitMs: Millis; readonly outlastsOpening: boolean };
  /** The step, if any, whose task destroys its node's data instead of staging beside it. */
  overwritingStep?(plan: P): Action | null;
  /** The version of PostgreSQL that it changes to, and where to look for that first. */
  binaries?(plan: P): { readonly major: number; readonly bindir: string | undefined };
}

/** A plan is part of every snapshot and view, and history and terminals quote its steps. */
const mostSteps = 256;
const longestWaitMs = 3_600_000;

export const phrase = s.matching(/^\P{Cc}{1,500}$/u, "one line of at most 500 characters");
export const waitMs = (leastMs: Millis) => v.pipe(s.integer(leastMs), v.maxValue(longestWaitMs, "at most an hour"));

/** As `DrainOptions`. */
export const plannedDrainSchema = s.object({ timeoutMs: v.nullable(waitMs(0)), force: v.boolean() });
export type PlannedDrain = s.Infer<typeof plannedDrainSchema>;

export const stepFields = { node: phrase, text: phrase };

/** A step that has no fields of its own. */
export function plainStep<const A extends string>(...actions: readonly A[]) {
  return s.object({ action: v.picklist(actions), ...stepFields });
}

export function planFields<const K extends string, S extends BaseStep>(kind: K, step: s.Schema<S>) {
  return {
    kind: v.literal(kind),
    steps: v.pipe(s.list(step), v.maxLength(mostSteps, `at most ${mostSteps} steps`)),
    timeoutMs: waitMs(1),
  };
}
