/** What `setup --from-patroni` has learned of a Patroni node. It is saved, because Patroni cannot be asked once it has stopped. */
import * as v from "valibot";
import { documentSchema } from "../../control/state/config.js";

const apiAccessSchema = v.object({
  /** That of this machine's Patroni. */
  url: v.string(),
  /** As in "user:password". */
  auth: v.optional(v.string()),
  isInsecure: v.boolean(),
  caFile: v.optional(v.string()),
  certFile: v.optional(v.string()),
  keyFile: v.optional(v.string()),
  keyPassword: v.optional(v.string()),
});
export type ApiAccess = v.InferOutput<typeof apiAccessSchema>;

const memberSchema = v.object({
  name: v.string(),
  nodeId: v.string(),
  url: v.string(),
  /** The server's address, as this machine's Patroni has read it from the DCS. */
  host: v.optional(v.string()),
  port: v.optional(v.number()),
  isPrimary: v.boolean(),
});

const ruleList = v.optional(v.array(v.string()));

export const takeoverSchema = v.object({
  /** As in `PatroniProcess`. */
  file: v.string(),
  /** The systemd unit that runs Patroni, if there is one. */
  unit: v.optional(v.string()),
  api: apiAccessSchema,
  /** The port on which Patroni listens. */
  httpPort: v.number(),
  self: memberSchema,
  /** The other members that Patroni still lists, in the order in which they should move. */
  others: v.array(memberSchema),
  /** Contains the password. Empty on a standby. */
  superuserDsn: v.string(),
  /** The environment that the server has from Patroni, and that archive_command may depend on. */
  variables: v.record(v.string(), v.string()),
  /** Without the quorum rules, which need the standbys. */
  document: documentSchema,
  /** This node's access rules, where they replace the shared ones. */
  ownRules: v.object({ pg_hba: ruleList, pg_ident: ruleList }),
  /** The keys of the dynamic configuration that decide the quorum rules. */
  synchronous: v.record(v.string(), v.unknown()),
  /** The standbys that confirm commits while a synchronous one restarts. */
  standIns: v.array(v.string()),
  /** The rows of the plan, by label. */
  report: v.record(v.string(), v.array(v.string())),
  /** True once every member has confirmed the pause. From then on, Patroni may be unable to start here. */
  isPaused: v.boolean(),
});
export type Takeover = v.InferOutput<typeof takeoverSchema>;

export const twoPrimariesHint =
  "If the primary has moved, Patroni has since promoted a second one. Keep clients from one of them, and compare their data.";

/** The slot that Patroni keeps for a member. */
export function memberSlot(name: string): string {
  const escaped = (character: string) => `u${String(character.codePointAt(0)).padStart(4, "0")}`;
  return name
    .toLowerCase()
    .replace(/[-.]/g, "_")
    .replace(/[^a-z0-9_]/gu, escaped)
    .slice(0, 63);
}
