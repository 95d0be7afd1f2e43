/** Predicts lock-outs. With thousands of rules and hundreds of proxies, that can take longer than a lease. */
import { setImmediate as nextTurn } from "node:timers/promises";
import type { TaskContext } from "../../../agent/adapters/tasks/features.js";
import {
  describeLockouts,
  type KnownProxy,
  type Lockout,
  type LockoutQuestion,
  newLockouts,
  type Prediction,
  standingLockouts,
} from "../state/lockouts.js";

export const tasks = { predictLockouts };

/** A standing lock-out names its rule by the line. The rules of a change have no lines yet. */
async function predictLockouts(
  { before, rules, proxies }: LockoutQuestion,
  { signal }: Pick<TaskContext, "signal">,
): Promise<Prediction[]> {
  const found: Array<{ proxy: KnownProxy; lockout: Lockout }> = [];
  for (const proxy of proxies) {
    const lockouts = before === undefined ? standingLockouts(rules, proxy) : newLockouts(before, rules, proxy);
    for (const lockout of lockouts) found.push({ proxy, lockout });
    await nextTurn(undefined, { signal });
  }
  return describeLockouts(found, ({ line, written }) =>
    before === undefined ? `line ${line} of pg_hba.conf` : `the rule "${written?.text}"`,
  );
}

type OwnTasks = typeof tasks;

declare module "../../../agent/adapters/tasks/table.js" {
  interface Tasks extends OwnTasks {}
}
