/** The file in the state directory that tells which of the local slots belong to the cluster. `copy_guard.c` reads it too. */

/** An original dates from this node's time as primary. A slot that is neither was created on the standby by a user. */
export type Origin = "original" | "copy";

export const originsFile = "slots.carried";

export function parseOrigins(text: string): Map<string, Origin> {
  const lines = [...text.matchAll(/^(\w+) (original|copy)$/gm)];
  return new Map(lines.map(([, name = "", origin]) => [name, origin as Origin]));
}

export function formatOrigins(origins: ReadonlyMap<string, Origin>): string {
  return [...origins]
    .map(([name, origin]) => `${name} ${origin}\n`)
    .sort()
    .join("");
}
