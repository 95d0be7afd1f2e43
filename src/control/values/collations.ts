/**
 * An index on text is in the order that one version of a collation library has defined. Under another version, lookups can miss
 * rows and a unique index can accept duplicates (https://wiki.postgresql.org/wiki/Locale_data_changes).
 */

import { architectureKey } from "./architecture.js";
import * as s from "./schema.js";

/**
 * Maps each collation library ("libc", "icu") to its version in a server, and `architectureKey` to the CPU if indexes depend on
 * that. Empty if unknown. Release 0.10.0 lists only the libraries of the databases' default collations.
 */
export const collationsSchema = s.record(s.longText);
export type CollationVersions = s.Infer<typeof collationsSchema>;

/** Returns the libraries that both have, in different versions. */
export function differingLibraries(own: CollationVersions, other: CollationVersions): string[] {
  return Object.keys(own).filter((library) => library in other && own[library] !== other[library]);
}

/** Says how `own` differs from `other` in these libraries. The text follows a node's name. */
export function describeDifference(
  own: CollationVersions,
  other: CollationVersions,
  libraries: readonly string[],
): string {
  if (libraries.includes(architectureKey))
    return `has the architecture ${own[architectureKey]} and not ${other[architectureKey]}`;
  return `sorts text by ${libraries.map((library) => `${library} ${own[library]} and not ${other[library]}`).join(", ")}`;
}
