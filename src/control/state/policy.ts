/** The operator's rules for sites and for quorum mode, which are sections of the cluster configuration. */
import * as v from "valibot";
import * as s from "../values/schema.js";

export const sitePolicySchema = s.object({
  /** The site in which a failover looks for the new primary first. */
  preferred: s.optional(s.name),
});
export type SitePolicy = s.Infer<typeof sitePolicySchema>;

export const quorumPolicySchema = s.object({
  /** The number of standbys that a commit waits for, while that many are available. */
  acks: s.optional(s.integer(1)),
  /** Whether a commit waits for another site: `preferred` while one is available, `required` always. */
  second_site: s.optional(v.picklist(["preferred", "required"])),
  /** True if commits wait rather than continue on the primary alone. For the default, see `failover/quorum/second-copy.ts`. */
  strict: s.optional(v.boolean()),
});
export type QuorumPolicy = s.Infer<typeof quorumPolicySchema>;

type Located = { readonly tags: { readonly site?: string } } | undefined;

/** A node without a site is in no other site than any node. */
export function inOtherSites(a: Located, b: Located): boolean {
  return a?.tags.site !== undefined && b?.tags.site !== undefined && a.tags.site !== b.tags.site;
}

export function inSameSite(a: Located, b: Located): boolean {
  return a?.tags.site !== undefined && a.tags.site === b?.tags.site;
}
