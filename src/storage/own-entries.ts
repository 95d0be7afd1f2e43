/**
 * The names that pg_replica uses in a state directory (docs/reference/files.md). pg_replica.state_dir can name a directory
 * that holds other files too, so whatever moves or deletes a node's state must touch only these.
 */
import { existsSync, readdirSync } from "node:fs";
import { basename } from "node:path";
import { formerEntries } from "./migration/changes.js";
import { formerStateName } from "./secrets.js";

const inEveryDirectory: ReadonlySet<string> = new Set([
  "adopted",
  formerStateName,
  "changed-settings",
  "detaching",
  "handed-wal",
  "handed-wal.new",
  "last-start",
  "lifecycle",
  "own-checkpoint",
  "location",
  "lock",
  "meta",
  "node-state",
  "prepare.lock",
  "primary-start",
  "recovery.conf.empty",
  "refounding",
  "removed",
  "scheduled-restart.json",
  "slots.carried",
  "spare",
  "staged.json",
  "stream.repair",
  "superseded",
  "tablespaces.json",
  "unflushed-commits",
  "relaxed-commits",
  ...formerEntries,
]);

/** The last prefix is that of a witness's socket. */
const prefixes = ["pgsql_tmp.", "rejoin.", "refounding.", ".s.pg_replica."];

/** These are always in PGDATA/pg_replica. Elsewhere, "pgbackrest" or "staging" may well be the operator's. */
const besideData =
  /^(bindir(\.next)?|pgbackrest(\.conf)?|restored(-configuration)?\.json|staging(\.(backup|new|rewind))?|upgrade\.log)$/;

/**
 * Includes the temporary files of unfinished replacements. A missing directory has no entries.
 * @param isBesideData whether `dir` is PGDATA/pg_replica. A caller that deletes must not rely on the directory's name.
 */
export function ownEntries(dir: string, isBesideData = basename(dir) === "pg_replica"): string[] {
  const isOwn = (name: string) =>
    inEveryDirectory.has(name) ||
    prefixes.some((prefix) => name.startsWith(prefix)) ||
    (isBesideData && besideData.test(name));
  return existsSync(dir) ? readdirSync(dir).filter((name) => isOwn(name.replace(/^\.(.+)\.(tmp|new)$/, "$1"))) : [];
}
