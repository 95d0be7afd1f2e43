/** The steps of every kind of operation. src/control/operations/kinds.ts has the plans. */
import type { Plan } from "../../control/operations/record.js";
import { majorUpgrade } from "./major-upgrade/steps.js";
import { restore } from "./restore/steps.js";
import { rollingRestart } from "./rolling-restart/steps.js";
import { rotation } from "./rotation/steps.js";
import type { Kind } from "./step.js";

export const kinds: { readonly [K in Plan["kind"]]: Kind<Extract<Plan, { kind: K }>> } = {
  rollingRestart,
  majorUpgrade,
  restore,
  rotation,
};
