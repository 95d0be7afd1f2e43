/** Tells the errors that count against a server from those that only keep a comparison waiting. */

/**
 * The SQLSTATEs that say nothing about a server's data: connections, login rules and privileges, conflicts with recovery,
 * a lack of resources, locks, timeouts and shutdowns. 55000 is a database that accepts no connections.
 */
const obstacles = /^(08|28|42501|40|53|55000|55P03|57)/;

/** Returns the SQLSTATE, or null if the error does not come from the server. */
export function codeOf(error: unknown): string | null {
  const { code, errno } = (error ?? {}) as { code?: unknown; errno?: unknown };
  return typeof code === "string" && errno === undefined && /^[0-9A-Z]{5}$/.test(code) ? code : null;
}

export function isFault(error: unknown): boolean {
  const code = codeOf(error);
  return code !== null && !obstacles.test(code);
}

/** A superuser lacks no privilege, so a login or read that is denied has met a file that the server may not open. */
export function isFaultOfRead(error: unknown): boolean {
  return codeOf(error) === "42501" || isFault(error);
}
