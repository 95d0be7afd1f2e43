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

/** No such service is defined, so libpq refuses to connect. The rest of the connection string is kept. */
const detached = "service=detached_copy";

/** The last case ends an empty value, which would otherwise take what follows for its own. */
const detachedConninfo = [
  `CASE WHEN subconninfo IS NULL THEN '${detached}'`,
  `WHEN strpos(subconninfo, '${detached}') > 0 THEN subconninfo`,
  `WHEN subconninfo ~ '^postgres(ql)?://.*[?].' THEN rtrim(subconninfo, '&') || '&${detached}'`,
  `WHEN subconninfo ~ '^postgres(ql)?://' THEN rtrim(subconninfo, '?') || '?${detached}'`,
  `WHEN subconninfo !~ '(^|[[:space:]])[a-z_]+ *=[[:space:]]*$' THEN subconninfo || ' ${detached}'`,
  `ELSE subconninfo || ''''' ${detached}' END`,
].join(" ");

/**
 * For a copy. DROP SUBSCRIPTION would drop the original's slot, so the slot names are cleared. Even then it would connect,
 * and drop the slots of the tables whose initial copy is unfinished. From PostgreSQL 19 on, a subscription can name a foreign
 * server in place of a connection string.
 */
export function detachSubscriptionsSql(major: number): string {
  const server = major >= 19 ? ", subserver = 0" : "";
  return `UPDATE pg_catalog.pg_subscription SET subenabled = false, subslotname = NULL, subconninfo = ${detachedConninfo}${server}`;
}
