/** The tags of a member. To add one, see docs/contributing/declarations.md. */
import * as c from "../values/check.js";

/** An optional tag is absent unless it is set. */
export interface Tags {
  /** Never promoted. */
  readonly nofailover: boolean;
  /** Breaks exact ties of (token, LSN) only; higher wins. Default 100; 0 implies `nofailover`. */
  readonly failoverPriority: number;
  readonly nosync: boolean;
  readonly noloadbalance: boolean;
  /** The value of pg_replica.site. */
  readonly site?: string;
  /** The node stays a Raft learner. Implies `nofailover`. */
  readonly novote?: boolean;
  /** The name of the standby to stream from. Implies `nosync`. */
  readonly replicatefrom?: string;
  /** Published by a standby with recovery_min_apply_delay, to explain its `nofailover`. */
  readonly delayed?: boolean;
  /** The operator's own tags, without their prefix `tag_`. */
  readonly custom?: Readonly<Record<string, string>>;
}

/** The log stores the tags in this order. */
const shape: c.Shape<Tags> = {
  nofailover: c.boolean,
  failoverPriority: c.integer(Number.MIN_SAFE_INTEGER),
  nosync: c.boolean,
  noloadbalance: c.boolean,
  site: c.optional(c.name),
  novote: c.optional(c.boolean),
  replicatefrom: c.optional(c.name),
  delayed: c.optional(c.boolean),
  custom: c.optional(c.record(c.text)),
};

export const checkTags = c.object<Tags>(shape);

export const tagNames = Object.keys(shape);

/** Leaves out the tags that only a newer library knows. */
export function knownTags(tags: Readonly<Record<string, unknown>>): unknown {
  return Object.fromEntries(tagNames.map((name) => [name, tags[name]]));
}
