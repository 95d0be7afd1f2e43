// Transfers between accounts: money is neither made nor lost, and nobody sees half of a transfer. The checks are pure.

export const accounts = 8;
export const opening = 1000;
export const total = accounts * opening;

export interface Transfer {
  readonly source: number;
  readonly target: number;
  readonly amount: number;
}

/** What the transaction of this number does: from one account to another one. */
export function transferOf(id: number): Transfer {
  const source = id % accounts;
  const target = (source + 1 + (Math.floor(id / accounts) % (accounts - 1))) % accounts;
  return { source, target, amount: 1 + (id % 7) };
}

/** The sum over all accounts, as one snapshot showed it. */
export interface SeenTotal {
  readonly server: string;
  readonly total: number;
}

/** @returns one sentence a violation */
export function checkBank(
  seen: readonly SeenTotal[],
  balances: ReadonlyMap<number, number>,
  made: ReadonlyMap<number, Transfer>,
): string[] {
  const problems = seen
    .filter((check) => check.total !== total)
    .map((check) => `${check.server} showed accounts that hold ${check.total} together, not ${total}`);
  const expected = new Map(Array.from({ length: accounts }, (_, account) => [account, opening]));
  for (const [id, { source, target, amount }] of made) {
    const asked = transferOf(id);
    if (asked.source !== source || asked.target !== target || asked.amount !== amount) {
      problems.push(`transfer ${id} moved ${amount} from ${source} to ${target}, which nobody asked for`);
    }
    expected.set(source, (expected.get(source) ?? 0) - amount);
    expected.set(target, (expected.get(target) ?? 0) + amount);
  }
  for (const [account, balance] of expected) {
    const found = balances.get(account);
    if (found !== balance) problems.push(`account ${account} holds ${found}, its transfers say ${balance}`);
  }
  return problems;
}
