/** Creates the extension when a statement finds it missing. */

import { ServerError } from "../errors.js";
import type { Statements } from "./types.js";

/** A marker is committed locally; a longer wait means that this promotion cannot open. */
export const markerDeadlineMs = 10_000;

/** Every primary but the first has the extension from its data, unless somebody dropped it while the library was off. */
export async function withExtension<T>(statements: Statements, work: () => Promise<T>): Promise<T> {
  return work().catch(async (error: unknown) => {
    if (!isMissing(error)) throw error;
    await createExtension(statements);
    return work();
  });
}

export function createExtension(statements: Statements): Promise<unknown> {
  return statements.query("CREATE EXTENSION IF NOT EXISTS pg_replica", [], markerDeadlineMs);
}

/** undefined_function, undefined_table, invalid_schema_name */
function isMissing(error: unknown): boolean {
  return error instanceof ServerError && ["42883", "42P01", "3F000"].includes(error.sqlState ?? "");
}
