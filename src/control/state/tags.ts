/** The tags of a member. To add one, see docs/contributing/declarations.md. */
import * as c from "../values/check.js";

/** An optional tag is absent unless it is set, because a member with an older protocol would reject it. */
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

/** How each tag is checked, and the peer protocol that introduced it. The log stores the tags in this order. */
const declarations: { readonly [K in keyof Required<Tags>]: { check: c.Check<Tags[K]>; protocol: number } } = {
  nofailover: { check: c.boolean, protocol: 1 },
  failoverPriority: { check: c.integer(Number.MIN_SAFE_INTEGER), protocol: 1 },
  nosync: { check: c.boolean, protocol: 1 },
  noloadbalance: { check: c.boolean, protocol: 1 },
  site: { check: c.optional(c.name), protocol: 2 },
  novote: { check: c.optional(c.boolean), protocol: 2 },
  replicatefrom: { check: c.optional(c.name), protocol: 2 },
  delayed: { check: c.optional(c.boolean), protocol: 4 },
  custom: { check: c.optional(c.record(c.text)), protocol: 2 },
};

export const declaredTags = Object.entries(declarations).map(([name, tag]) => ({ name, ...tag }));

export const checkTags = c.object(
  Object.fromEntries(declaredTags.map(({ name, check }) => [name, check])) as c.Shape<Tags>,
);

/** Leaves out the tags that only a newer library knows. */
export function knownTags(tags: Readonly<Record<string, unknown>>): unknown {
  return Object.fromEntries(declaredTags.map(({ name }) => [name, tags[name]]));
}
