/** Finds the few rules of a long pg_hba.conf that may match a login. Trying every rule for every other would take seconds. */
import { networkBits } from "./network.js";
import { type HbaRule, isName } from "./rules.js";

/** A missing field stands for any value. */
export interface RuleQuery {
  readonly database?: string | undefined;
  readonly user?: string | undefined;
  readonly network?: string | undefined;
}

/** The key of the rules whose field may match any value. */
const wildcard = "";
/** Narrowing down this many candidates would cost more than trying them. */
const fewRules = 8;

/** The positions of rules, in their order, by key. */
type Positions = Map<string, number[]>;

export class RuleIndex<Rule extends HbaRule> {
  readonly #rules: readonly Rule[];
  #byUser: Positions | undefined;
  #byDatabase: Positions | undefined;
  #byNetwork: Positions | undefined;
  #prefixLengths: readonly number[] | undefined;

  constructor(rules: readonly Rule[]) {
    this.#rules = rules;
  }

  /** Includes every rule that may match, in the order of the file. The caller must still test each. */
  candidates({ database, user, network }: RuleQuery): readonly Rule[] {
    let best: number[][] | undefined;
    let bestCount = this.#rules.length;
    const consider = (positions: Positions, keys: readonly string[]) => {
      const lists = keys.map((key) => positions.get(key) ?? []);
      const count = lists.reduce((sum, { length }) => sum + length, 0);
      if (count >= bestCount) return;
      best = lists;
      bestCount = count;
    };
    if (user !== undefined && bestCount > fewRules) {
      this.#byUser ??= this.#index(({ users }) => users.map(nameKey));
      consider(this.#byUser, [wildcard, user]);
    }
    if (database !== undefined && bestCount > fewRules) {
      this.#byDatabase ??= this.#index(({ databases }) => databases.map(nameKey));
      consider(this.#byDatabase, [wildcard, database]);
    }
    const bits = network !== undefined && bestCount > fewRules ? networkBits(network) : null;
    if (bits !== null) {
      this.#byNetwork ??= this.#index(({ address }) => [networkBits(address) ?? wildcard]);
      this.#prefixLengths ??= [...new Set([...this.#byNetwork.keys()].map(({ length }) => length))];
      consider(
        this.#byNetwork,
        this.#prefixLengths.map((length) => bits.slice(0, length)),
      );
    }
    if (best === undefined) return this.#rules;
    const positions = Uint32Array.from(new Set(([] as number[]).concat(...best))).sort();
    return Array.from(positions, (position) => this.#rules[position] as Rule);
  }

  #index(keysOf: (rule: Rule) => readonly string[]): Positions {
    const positions: Positions = new Map();
    this.#rules.forEach((rule, position) => {
      for (const key of keysOf(rule)) positions.getOrInsert(key, []).push(position);
    });
    return positions;
  }
}

function nameKey(entry: string): string {
  return isName(entry) ? entry : wildcard;
}
