/** The cluster configuration for anonymous readers. The features' sections are left out. */

import { hidden as hiddenText } from "../../control/config/secrets.js";
import type { CoreDocument, SlotConfig } from "../../control/state/config.js";
import type { QuorumPolicy, SitePolicy } from "../../control/state/policy.js";
import { fields, hidden, shown } from "../allow-list.js";

export const policyRules = {
  sites: fields<SitePolicy>({ preferred: shown }),
  quorum: fields<QuorumPolicy>({ acks: shown, second_site: shown, strict: shown }),
};

const physicalSlot = fields<Extract<SlotConfig, { type: "physical" }>>({ type: shown });
const logicalSlot = fields<Extract<SlotConfig, { type: "logical" }>>({
  type: shown,
  database: () => hiddenText,
  plugin: shown,
});

export const anonymousDocument = fields<CoreDocument>({
  name: shown,
  postgresql: hidden,
  nodes: hidden,
  slots: (slots) =>
    Object.fromEntries(
      Object.entries(slots).map(([name, slot]) => [
        name,
        slot.type === "logical" ? logicalSlot(slot) : physicalSlot(slot),
      ]),
    ),
  ...policyRules,
});
