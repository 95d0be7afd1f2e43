/** The differences between two configuration documents. */
import type { ConfigDocument } from "../state/config.js";
import { isMapping } from "./input.js";
import { hidden, hideRuleSecrets, isSensitive } from "./secrets.js";

/** A changed value, or one added or removed rule. Secrets are hidden. */
export interface Difference {
  readonly path: string;
  readonly before: string | null;
  readonly after: string | null;
}

export function diffDocuments(before: ConfigDocument, after: ConfigDocument): Difference[] {
  return diff(before, after, []);
}

function diff(before: unknown, after: unknown, keys: readonly string[]): Difference[] {
  const path = keys.join(".");
  if (Array.isArray(before) || Array.isArray(after)) {
    return diffRules(path, (before ?? []) as string[], (after ?? []) as string[]);
  }
  if (isMapping(before) || isMapping(after)) {
    const [old, next] = [new Map(Object.entries(before ?? {})), new Map(Object.entries(after ?? {}))];
    const names = [...new Set([...old.keys(), ...next.keys()])].sort();
    return names.flatMap((name) => diff(old.get(name), next.get(name), [...keys, name]));
  }
  const show = (value: unknown) => {
    if (value === undefined) return null;
    return isSensitive(keys.at(-1) ?? "", String(value)) ? hidden : String(value);
  };
  return before === after ? [] : [{ path, before: show(before), after: show(after) }];
}

/** The order of rules matters, so a rule that moved appears as removed and added. */
function diffRules(path: string, before: readonly string[], after: readonly string[]): Difference[] {
  const differences: Difference[] = [];
  let position = 0;
  const removeUpTo = (end: number) => {
    for (const rule of before.slice(position, end))
      differences.push({ path, before: hideRuleSecrets(rule), after: null });
    position = end + 1;
  };
  for (const rule of after) {
    const found = before.indexOf(rule, position);
    if (found < 0) differences.push({ path, before: null, after: hideRuleSecrets(rule) });
    else removeUpTo(found);
  }
  removeUpTo(before.length);
  return differences;
}

/** For the history, which anyone can read. */
export function summarize(differences: readonly Difference[]): string {
  const names = differences.map(({ path }) => path.replace(/^postgresql\.(parameters\.)?/, ""));
  return `changed ${abbreviate([...new Set(names)])}`;
}

const itemsShown = 8;

export function abbreviate(items: readonly (string | number)[]): string {
  const more = items.length > itemsShown ? ` and ${items.length - itemsShown} more` : "";
  return items.slice(0, itemsShown).join(", ") + more;
}
