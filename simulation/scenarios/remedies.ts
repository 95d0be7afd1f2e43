/** Reads the advice of `doctor` as an operator does. */
import type { Diagnosis } from "../../src/control/diagnosis/diagnosis.js";

const phrases =
  /"pg_replica (?<command>[^"]+)"|(?:bring back |Start the missing nodes \()(?<start>\w+(?:, \w+)*)|make (?<untag>\w+) eligible|delay to 0 on (?<undelay>\w+)|server log on (?<repair>\w+)/g;

/** Returns the ways to get writes back, in order: the arguments of a command, or a verb followed by node names. */
export function remediesIn(findings: readonly Diagnosis[]): string[] {
  const advice = findings.filter(({ check }) => ["failover", "waiting", "upstream"].includes(check));
  const remedies = advice
    .flatMap(({ fix }) => [...fix.matchAll(phrases)])
    .flatMap(({ groups = {} }) => Object.entries(groups).filter(([, text]) => text !== undefined))
    .map(([verb, text]) => (verb === "command" ? text : `${verb} ${text.replaceAll(",", "")}`));
  return [...new Set(remedies)];
}
