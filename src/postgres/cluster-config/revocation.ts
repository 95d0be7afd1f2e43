/** Refuses to remove an access rule from the cluster configuration while this node's own file would keep it in force. */
import { networkInterfaces } from "node:os";
import { setImmediate } from "node:timers/promises";
import { fallThrough } from "../../control/hba/fall-through.js";
import type { HbaRule } from "../../control/hba/rules.js";
import { normalizeRule } from "../../control/hba/syntax.js";
import { generatedRuleComment } from "../../control/state/config.js";
import type { FileChange } from "../config/files.js";
import { blockOf, ownLines } from "../config/render.js";
import { contentLines } from "../config/start-settings.js";
import type { Objection } from "./types.js";

/** @param before the rules of `file`, and `after` those of its proposed version */
export async function checkRemovedRules(
  file: FileChange,
  before: readonly HbaRule[],
  after: readonly HbaRule[],
): Promise<Objection | null> {
  const { firstLine, rules: written } = blockOf(file.before);
  const kept = new Set(blockOf(file.after).rules.map(normalizeRule));
  const isRemoved = ({ line }: HbaRule) => {
    const text = written[line - firstLine];
    // A generated rule goes with the rule or the role that it was made for.
    return text !== undefined && !text.includes(generatedRuleComment) && !kept.has(normalizeRule(text));
  };
  const isOwnLine = ownLines(file.after);
  const interfaces = Object.values(networkInterfaces()).flatMap((list) => list ?? []);
  const networks = new Map([
    ["samehost", interfaces.map(({ address }) => address)],
    ["samenet", interfaces.map(({ address, cidr }) => cidr ?? address)],
  ]);
  const remaining = { rules: after, isOwn: ({ line }: HbaRule) => isOwnLine(line), networks };
  for (const removed of before.filter(isRemoved)) {
    // Thousands of rules must not delay a renewal of the lease.
    await setImmediate();
    const own = fallThrough(removed, remaining);
    if (own === undefined) continue;
    const { type, databases, users, address } = removed;
    const clients = [type, databases, users, address].join(" ").trim();
    return {
      cause: `${presentPlace(file, own.line)} would still admit clients of the removed rule "${clients}"; delete that line, or keep the rule with the method "reject"`,
    };
  }
  return null;
}

export function checkRemovedMappings(file: FileChange): Objection | null {
  const mappingsIn = (text: string) => new Set(blockOf(text).rules.map(normalizeRule));
  const removed = mappingsIn(file.before).difference(mappingsIn(file.after));
  const copy = contentLines(file.after).find(({ line }) => removed.has(normalizeRule(line)));
  if (copy === undefined) return null;
  return { cause: `${presentPlace(file, copy.number)} has a copy of a removed mapping; delete that line first` };
}

/** The same text may also be in the cluster's block, which comes first. */
function presentPlace({ path, before, after }: FileChange, proposedLine: number): string {
  return `line ${before.split("\n").lastIndexOf(after.split("\n")[proposedLine - 1] ?? "") + 1} of "${path}"`;
}
