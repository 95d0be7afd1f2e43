/** The steps of every kind of operation. src/control/operations/kinds.ts has the plans. */
import type { Plan } from "../../control/operations/record.js";
import { restore } from "../../features/restore/agent/steps.js";
import { rotation } from "../../features/rotation/agent/steps.js";
import { majorUpgrade } from "../../features/upgrade/agent/steps.js";
import { rollingRestart } from "./rolling-restart/steps.js";
import type { Kind } from "./step.js";

export const kinds: { readonly [K in Plan["kind"]]: Kind<Extract<Plan, { kind: K }>> } = {
  rollingRestart,
  majorUpgrade,
  restore,
  rotation,
};
