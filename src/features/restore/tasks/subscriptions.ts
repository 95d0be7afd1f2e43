/** Keeps the subscriptions of a restored database from skipping rows. */

import { disableSubscriptionsSql } from "../../../postgres/replication/subscriptions.js";
import type { RestoredCopy } from "../../backups/tasks/recovery.js";

/** Returns a warning for each subscription that was enabled. */
export async function disableSubscriptions(copy: RestoredCopy): Promise<string[]> {
  const disabled = await copy.query<{ name: string }>(disableSubscriptionsSql);
  return disabled.map(
    ({ name }) =>
      `disabled subscription "${name}", because its publisher would not send again what the restore has discarded: copy its tables again, or accept the gap with ALTER SUBSCRIPTION ... ENABLE; its slot retains WAL on the publisher until then`,
  );
}
