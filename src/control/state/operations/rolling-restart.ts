/** The plan of a rolling restart. */
import * as v from "valibot";
import type { LogIndex } from "../../../raft/types.js";
import * as s from "../../values/schema.js";
import { type Definition, phrase, plainStep, planFields, plannedDrainSchema, stepFields } from "./definition.js";

const stepSchema = s.variant("action", [
  plainStep("restart", "awaitReplay", "checkLimits"),
  s.object({ action: v.literal("switchover"), ...stepFields, to: phrase }),
]);
export type RestartStep = s.Infer<typeof stepSchema>;

const planSchema = s.object({
  ...planFields("rollingRestart", stepSchema),
  /** The primary that the steps were chosen for; null in a standby cluster. */
  primary: v.nullable(phrase),
  drain: s.optional(plannedDrainSchema),
  /** The switchover is refused if unlogged tables have rows by then. */
  keepsUnloggedRows: s.optional(v.boolean()),
});
export type RestartPlan = s.Infer<typeof planSchema>;

export type RestartBaseline = {
  /** The start time of the server of the step's node. */
  readonly startedAt: string | null;
  readonly timeline: number | null;
  /** The index of the newest history entry. */
  readonly historyIndex: LogIndex;
};

export const rollingRestart: Definition<RestartPlan> = {
  title: "rolling restart",
  planSchema,
  runsInCli: true,
};
