/** The record of what `pg_replica compare` has found wrong with this node's data. */
import { join } from "node:path";

/** The record outlasts a rewind, which repairs nothing, and is deleted together with the data. Base backups leave it out. */
export const differencesFile = (stateDir: string) => join(stateDir, "pgsql_tmp.differences");
