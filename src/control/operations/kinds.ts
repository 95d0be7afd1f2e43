/** Every kind of operation, under its name in the log. */
import * as c from "../values/check.js";
import type { Definition } from "./definition.js";
import { majorUpgrade } from "./kinds/major-upgrade.js";
import { restore } from "./kinds/restore.js";
import { rollingRestart } from "./kinds/rolling-restart.js";
import { rotation } from "./kinds/rotation.js";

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
