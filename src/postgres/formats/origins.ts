/** pg_logical/replorigin_checkpoint (origin.c). */
import { statSync } from "node:fs";
import { join } from "node:path";

const [frameBytes, originBytes] = [8, 16];

/** How many replication origins had a position at the last checkpoint. */
export function countOrigins(pgdata: string): number {
  const file = statSync(join(pgdata, "pg_logical", "replorigin_checkpoint"), { throwIfNoEntry: false });
  return ((file?.size ?? frameBytes) - frameBytes) / originBytes;
}
