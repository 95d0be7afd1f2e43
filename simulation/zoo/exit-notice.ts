/** Bugs in the announcement of a primary's exit. */
import { exitBeforePromotion } from "../scenarios/exit-notice.js";
import { bug, exposedBy, type Mutant } from "./mutant.js";

export const exitNotice: readonly Mutant[] = [
  exposedBy(
    exitBeforePromotion,
    bug(
      "exit-announced-before-opening",
      "3",
      "A node announces the end of a token that it can still use after a restart.",
      "src/agent/failover/exit-notice.js",
      { "promotionOf(this.#options.state(), token)?.hasOpened !== true": "false" },
    ),
  ),
];
