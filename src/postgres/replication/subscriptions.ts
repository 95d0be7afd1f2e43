/**
 * Stops the subscriptions of a database that is a copy, or that has gone back in time. These statements change the
 * shared catalog directly, because ALTER SUBSCRIPTION reaches only the current database.
 */

/**
 * For a database that replaces its original, but may lack its last commits. A publisher never sends again what the
 * original has confirmed, so a subscription would skip those rows without an error. The slot stays assigned.
 */
export const disableSubscriptionsSql =
  "UPDATE pg_catalog.pg_subscription SET subenabled = false WHERE subenabled RETURNING subname::text AS name";

/** For a copy. It also clears the slot names, because DROP SUBSCRIPTION would drop the original's slot. */
export const detachSubscriptionsSql = "UPDATE pg_catalog.pg_subscription SET subenabled = false, subslotname = NULL";
