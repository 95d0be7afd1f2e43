/** The operator's rules for sites and for quorum mode, which are sections of the cluster configuration. */
import * as c from "../values/check.js";

export interface SitePolicy {
  /** The site in which a failover looks for the new primary first. */
  readonly preferred?: string;
}

export interface QuorumPolicy {
  /** The number of standbys that a commit waits for, while that many are available. */
  readonly acks?: number;
  /** Whether a commit waits for another site: `preferred` while one is available, `required` always. */
  readonly second_site?: "preferred" | "required";
  /** True if commits wait rather than continue on the primary alone. */
  readonly strict?: boolean;
}

export const checkSitePolicy = c.object<SitePolicy>({ preferred: c.optional(c.name) });

export const checkQuorumPolicy = c.object<QuorumPolicy>({
  acks: c.optional(c.integer(1)),
  second_site: c.optional(c.oneOf("preferred", "required")),
  strict: c.optional(c.boolean),
});

type Located = { readonly tags: { readonly site?: string } } | undefined;

/** A node without a site is in no other site than any node. */
export function inOtherSites(a: Located, b: Located): boolean {
  return a?.tags.site !== undefined && b?.tags.site !== undefined && a.tags.site !== b.tags.site;
}

export function inSameSite(a: Located, b: Located): boolean {
  return a?.tags.site !== undefined && a.tags.site === b?.tags.site;
}
