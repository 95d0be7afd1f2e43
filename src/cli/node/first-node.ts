/** Checks that an existing database can become the first primary of a new cluster. Shared by `init` and `setup`. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { effectiveTags } from "../../control/state/queries.js";
import { parseRoleTags } from "../../control/state/tags.js";
import { type Configured, readOwnSetting } from "../../postgres/config/settings.js";
import { readControlFile } from "../../postgres/formats/control-file.js";
import { CliError } from "../errors.js";

export const restoreHint =
  'To create a new cluster from a backup, see "Point-in-time recovery" in docs/operating/archiving.md.';

/** standby.signal is not enough, because a former member has it even as a primary. An unstarted backup has its source's state. */
export function isStandby(pgdata: string): boolean {
  if (!existsSync(join(pgdata, "standby.signal"))) return false;
  return existsSync(join(pgdata, "backup_label")) || readControlFile(pgdata).state.endsWith("recovery");
}

export function isNeverPromoted(tags: string): boolean {
  return effectiveTags(parseRoleTags(tags)).nofailover;
}

/** @param set the parameters given with --set */
export async function requirePromotable(place: Configured, set: Readonly<Record<string, string>>): Promise<void> {
  const { pgdata } = place;
  if (isStandby(pgdata)) {
    const hint = existsSync(join(pgdata, "backup_label"))
      ? restoreHint
      : "Create the cluster on its primary and join this server to it, or promote it first (pg_ctl promote).";
    throw new CliError("is-standby", `${pgdata} is a standby`, hint);
  }
  // A backup keeps the tags of the node that it was taken from.
  const tags = set["pg_replica.tags"] ?? (await readOwnSetting({ ...place, name: "pg_replica.tags" }));
  if (!isNeverPromoted(tags)) return;
  throw new CliError(
    "not-electable",
    `the server in "${pgdata}" cannot become the first primary: pg_replica.tags is "${tags}"`,
    "Remove this setting. In a restored backup, it is in pg_replica.conf or pg_replica.cluster.conf.",
  );
}
