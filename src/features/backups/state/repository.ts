/** Where the backups are kept. This is apart from the cluster configuration, which is shown and has a history. */
import * as s from "../../../control/values/schema.js";
import { BackupError } from "./errors.js";

export const repositorySettingsSchema = s.object({
  /** A path or a URL, for display. */
  location: s.name,
  stanza: s.name,
  /** pgBackRest's options by name. They may contain secrets. */
  options: s.record(s.text),
});
export type RepositorySettings = s.Infer<typeof repositorySettingsSchema>;

/** pg_replica sets these, or they would break its guarantees. pgBackRest still accepts their former names. */
const reservedOptions: ReadonlyArray<readonly [RegExp, string]> = [
  [
    /^(pg\d*-|db\d*-(host|path|port|socket)|stanza$|config|(lock|spool)-path$|log-level-|log-timestamp$)/,
    "is set by pg_replica",
  ],
  [
    /^(type|set|target.*|force|online|exclude|annotation|recovery-option|(tablespace|link)-.*)$/,
    "is set by pg_replica",
  ],
  [/^(archive-(mode|check)|db-(in|ex)clude|expire-auto|resume|dry-run)$/, "is set by pg_replica"],
  [/^(repo1-)?retention-full/, 'is replaced by "backup.keep" in the cluster configuration'],
  [/^repo(?!1-)/, 'must begin with "repo1-", because there is one repository'],
  [/^(repo1-host|backup-(standby|host))/, "is not supported, because backups run on the primary"],
  [/^archive-(push-)?queue-max$/, "would discard WAL, and leave a gap in the archive"],
];

/** How pgBackRest recognizes an SFTP server. */
export const hostCheckOption = "repo1-sftp-host-key-check-type";

export function isSecretOption(name: string): boolean {
  return /-(pass|passphrase|key|secret|token|account)$/.test(name);
}

/** Returns why an option cannot be passed on, or null. The text does not contain the value. */
function whyRefused(name: string, value: string): string | null {
  if (!/^[a-z][a-z0-9-]{0,62}$/.test(name)) return "a pgBackRest option has an invalid name";
  const reserved = reservedOptions.find(([pattern]) => pattern.test(name));
  if (reserved !== undefined) return `option "${name}" ${reserved[1]}`;
  // pgBackRest's configuration file has no quoting.
  const isWritable = /^\P{Cc}{1,4096}$/u.test(value) && value.trim() === value;
  return isWritable ? null : `the value of option "${name}" must be one line without surrounding spaces`;
}

/** @throws BackupError */
export function requireValidSettings({ stanza, options }: RepositorySettings): void {
  const problems = Object.entries(options).map(([name, value]) => whyRefused(name, value));
  if (!/^[a-z0-9][\w-]{0,62}$/i.test(stanza)) problems.push('a stanza name has 1 to 63 letters, digits, "_" and "-"');
  const problem = problems.find((problem) => problem !== null);
  if (problem !== undefined) throw new BackupError("bad-repository", problem);
}
