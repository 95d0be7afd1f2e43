/** The name that an adopted Debian cluster's postgresql.conf has after a major upgrade; see `relistAdopted`. */
import { existsSync } from "node:fs";

/** Also in packaging/systemd/pg_replica.service. */
export const activeSuffix = ".active";

/** A service's options belong to root, and keep the original name. */
export function activeConfigFile<T extends string | undefined>(named: T): T | string {
  return named && existsSync(named + activeSuffix) ? named + activeSuffix : named;
}
