/** The members' findings for anonymous readers. */

import type { CheckName, Finding } from "../../control/values/findings.js";
import { each, hidden, shown, unprinted } from "../allow-list.js";

/** The checks whose texts are about nothing but nodes, their addresses, times and free space. */
const harmlessChecks: ReadonlySet<string> = new Set([
  "address",
  "clock",
  "lapses",
  "latency",
  "link",
  "priority",
  "space",
  "speed",
] satisfies CheckName[]);

/** The reason why a check could not run can be any error. */
function isHarmless({ check, level, publicProblem }: Finding): boolean {
  return harmlessChecks.has(check) && level !== "unknown" && publicProblem === undefined;
}

function summaryOf({ check, level, publicProblem }: Finding): string {
  return publicProblem ?? `the check "${check}" ${level === "unknown" ? "has no result" : "has found a problem"}`;
}

export const doctorHint = 'Run "pg_replica doctor" for the details.';

export const anonymousFindings = each<Finding>({
  check: shown,
  level: shown,
  subject: unprinted,
  blocks: shown,
  peer: shown,
  problem: (problem, finding) => (isHarmless(finding) ? problem : summaryOf(finding)),
  fix: (fix, finding) => (isHarmless(finding) ? fix : doctorHint),
  publicProblem: hidden,
  isRejectedByReload: hidden,
  facts: unprinted,
});
