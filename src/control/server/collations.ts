/** Compares the versions of the collation libraries of two nodes. */
import type { CollationVersions } from "../types.js";

/** Returns the libraries that both nodes have, in different versions. */
export function differingLibraries(own: CollationVersions, other: CollationVersions): string[] {
  return Object.keys(own).filter((library) => library in other && own[library] !== other[library]);
}
