/** Every kind of operation, under its name in the log. */
import * as v from "valibot";
import * as s from "../../values/schema.js";
import { Seam } from "../../values/seam.js";
import type { Definition } from "./definition.js";
import { type RestartPlan, rollingRestart } from "./rolling-restart.js";

/** Each feature adds its own. */
export interface Plans {
  readonly rollingRestart: RestartPlan;
}

export type Plan = Plans[keyof Plans];

export const featureOperations = new Seam<Readonly<Record<string, Definition>>>();

const definitions = featureOperations.derive(
  () => ({ rollingRestart, ...featureOperations.merge((kinds) => kinds) }) as Record<string, Definition>,
);

export function definitionOf({ kind }: Pick<Plan, "kind">): Definition {
  return definitions()[kind] as Definition;
}

export const planSchema = v.lazy(
  featureOperations.derive(() => {
    const plans = Object.values(definitions()).map((definition) => definition.planSchema);
    return s.variant("kind", plans) as s.Schema<Plan>;
  }),
);
