/** The oldest minor releases of PostgreSQL without a known bug that can lose a cluster's commits. */

import type { Diagnosis } from "../../control/diagnosis/diagnosis.js";
import { warning } from "../../control/values/findings.js";
import type { MemberView } from "../../control/view/node-view.js";

/** By major version. Null if no release has the fix. Later versions have had it from their first release. */
const minimumMinors: Readonly<Record<number, number | null>> = { 13: null, 14: 25, 15: 20, 16: 16, 17: 12, 18: 7 };

/** Returns one finding for each release in use that is too old. The primary counts too, because it can become a standby. */
export function releaseFindings(members: readonly Pick<MemberView, "name" | "serverVersion">[]): Diagnosis[] {
  return [...new Set(members.flatMap(({ serverVersion }) => serverVersion ?? []))].flatMap((release) => {
    const [major = 0, minor = 0] = release.split(".").map(Number);
    const minimum = minimumMinors[major];
    if (minimum === undefined || (minimum !== null && minor >= minimum)) return [];
    const names = members.filter(({ serverVersion }) => serverVersion === release).map(({ name }) => name);
    const problem = `with PostgreSQL ${release} on ${names.join(", ")}, a parallel dump of a standby can make it lose committed rows`;
    const remedy =
      minimum === null
        ? `Upgrade to a later major version, because no release of ${major} has the fix.`
        : `Update to PostgreSQL ${major}.${minimum} or later.`;
    const fix = `${remedy} Until then, run pg_dump --jobs only on the primary.`;
    return [{ ...warning("release", release, problem, fix), node: null }];
  });
}
