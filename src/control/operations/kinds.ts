/** Every kind of operation, under its name in the log. */

import { restore } from "../../features/restore/state/operation.js";
import { rotation } from "../../features/rotation/state/operation.js";
import { majorUpgrade } from "../../features/upgrade/state/operation.js";
import * as c from "../values/check.js";
import type { Definition } from "./definition.js";
import { rollingRestart } from "./kinds/rolling-restart.js";

const definitions = {
  rollingRestart,
  majorUpgrade,
  restore,
  rotation,
};

export type Plan = ReturnType<(typeof definitions)[keyof typeof definitions]["checkPlan"]>;

export function definitionOf({ kind }: Pick<Plan, "kind">): Definition {
  return definitions[kind];
}

export const checkPlan = c.tagged<Plan>(
  "kind",
  Object.fromEntries(Object.entries(definitions).map(([kind, { checkPlan }]) => [kind, checkPlan])),
);
