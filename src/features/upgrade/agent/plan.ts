/** Chooses the nodes and the steps of a major upgrade. */

import type { UpgradePlan, UpgradeStep } from "../state/operation.js";
import { statisticsCarriedSince } from "../state/operation.js";

export function upgradePlan(choices: Omit<UpgradePlan, "kind" | "steps">): UpgradePlan {
  const { primary, standbys, to } = choices;
  const steps: Array<[UpgradeStep["action"], string] | false> = [
    ["prepare", "prepare the nodes"],
    ["stop", "pause the proxies and stop the servers"],
    ["convert", `run pg_upgrade on ${primary}`],
    standbys.length > 0 && ["distribute", "upgrade the standbys"],
    ["commit", `commit to PostgreSQL ${to}`],
    ["open", "start the servers"],
    to < statisticsCarriedSince && ["sample", "gather rough statistics"],
    ["extensions", "update the extensions"],
    ["statistics", "gather statistics"],
  ];
  return {
    kind: "majorUpgrade",
    steps: steps.flatMap((step) => (step === false ? [] : [{ action: step[0], node: primary, text: step[1] }])),
    ...choices,
  };
}
