/** The proxies of a fleet are alike, so a closed port or a missing rule gives them all the same problem. */
import { abbreviate } from "../../../control/config/diff.js";
import { networkBits } from "../../../control/hba/network.js";
import type { Finding } from "../../../control/values/findings.js";

/** Keeps the first of the findings that differ only in their proxy, and names the other proxies in it. */
export function mergeByCause(findings: readonly Finding[]): Finding[] {
  const causes = new Map<string, [Finding, ...Finding[]]>();
  for (const finding of findings) {
    const cause = withoutOwnNames(finding);
    const known = causes.get(cause);
    if (known === undefined) causes.set(cause, [finding]);
    else known.push(finding);
  }
  return [...causes.values()].map(([first, ...others]) => {
    if (others.length === 0) return first;
    const problem = `${first.problem} (likewise ${abbreviate(others.map(({ subject }) => subject))})`;
    const isSameFix = others.every(({ fix }) => fix === first.fix);
    return { ...first, problem, fix: isSameFix ? first.fix : `${first.fix} Do the same for the other proxies.` };
  });
}

/** Each proxy has its own name, address and lookup role. */
function withoutOwnNames({ level, blocks, peer, subject, problem, fix }: Finding): string {
  return JSON.stringify([level, blocks, peer, problem.replace(`proxy ${subject} `, ""), fix])
    .replace(/pgreplica_pooler_\w+/g, "")
    .replace(/[\da-f]*[.:][\da-f.:]+/g, (word) => (networkBits(word) === null ? word : ""));
}
