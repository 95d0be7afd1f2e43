/** The tags of a member. To add one, see docs/contributing/declarations.md. */
import * as v from "valibot";
import * as s from "../values/schema.js";

/** An optional tag is absent unless it is set. */
export const tagsSchema = s.object({
  /** Never promoted. */
  nofailover: v.boolean(),
  /** Breaks exact ties of (token, LSN) only; higher wins. Default 100; 0 implies `nofailover`. */
  failoverPriority: s.integer(Number.MIN_SAFE_INTEGER),
  nosync: v.boolean(),
  noloadbalance: v.boolean(),
  /** The value of pg_replica.site. */
  site: s.optional(s.name),
  /** The node stays a Raft learner. Implies `nofailover`. */
  novote: s.optional(v.boolean()),
  /** The name of the standby to stream from. Implies `nosync`. */
  replicatefrom: s.optional(s.name),
  /** Published by a standby with recovery_min_apply_delay, to explain its `nofailover`. */
  delayed: s.optional(v.boolean()),
  /** The operator's own tags, without their prefix `tag_`. */
  custom: s.optional(s.record(s.text)),
});
export type Tags = s.Infer<typeof tagsSchema>;

export const tagNames = Object.keys(tagsSchema.entries);

/** Leaves out the tags that only a newer library knows. */
export function knownTags(tags: Readonly<Record<string, unknown>>): unknown {
  return Object.fromEntries(Object.entries(tags).filter(([name]) => tagNames.includes(name)));
}

/** Reads from a value of pg_replica.tags those that keep a node from being promoted or confirming commits. The extension validates it. */
export function parseRoleTags(
  list: string,
): Pick<Tags, "nofailover" | "nosync" | "novote" | "failoverPriority" | "replicatefrom"> {
  const values = new Map(
    list.split(",").map((entry) => {
      const [name, value = "on"] = entry.split("=").map((part) => part.trim());
      return [name, value];
    }),
  );
  const has = (name: string) => ["on", "true"].includes(values.get(name) ?? "off");
  const replicatefrom = values.get("replicatefrom");
  return {
    nofailover: has("nofailover"),
    nosync: has("nosync"),
    novote: has("novote"),
    failoverPriority: Number(values.get("failover_priority") ?? 100),
    ...(replicatefrom !== undefined && { replicatefrom }),
  };
}
