/** The plan of a rolling restart. */
import type { LogIndex } from "../../../raft/types.js";
import * as c from "../../values/check.js";
import {
  type BasePlan,
  type BaseStep,
  checkDrain,
  type Definition,
  type PlannedDrain,
  phrase,
  plainStep,
  planFields,
  stepFields,
} from "./definition.js";

export type RestartStep = BaseStep &
  (
    | { readonly action: "restart" | "awaitReplay" | "checkLimits" }
    | { readonly action: "switchover"; readonly to: string }
  );

export interface RestartPlan extends BasePlan<RestartStep> {
  readonly kind: "rollingRestart";
  /** The primary that the steps were chosen for; null in a standby cluster. */
  readonly primary: string | null;
  readonly drain?: PlannedDrain;
}

export type RestartBaseline = {
  /** The start time of the server of the step's node. */
  readonly startedAt: string | null;
  readonly timeline: number | null;
  /** The index of the newest history entry. */
  readonly historyIndex: LogIndex;
};

const plain = plainStep("restart", "awaitReplay", "checkLimits");
const step = c.tagged<RestartStep>("action", {
  restart: plain,
  awaitReplay: plain,
  checkLimits: plain,
  switchover: c.object<Extract<RestartStep, { action: "switchover" }>>({
    action: c.oneOf("switchover"),
    ...stepFields,
    to: phrase,
  }),
});

export const rollingRestart: Definition<RestartPlan> = {
  title: "rolling restart",
  checkPlan: c.object<RestartPlan>({
    ...planFields("rollingRestart", step),
    primary: c.nullable(phrase),
    drain: c.optional(checkDrain),
  }),
  runsInCli: true,
};
