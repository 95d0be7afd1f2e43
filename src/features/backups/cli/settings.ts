/** Turns the options that name a repository into pgBackRest's. */
import { readTextOption } from "../../../cli/client/text-option.js";
import { CliError } from "../../../cli/errors.js";
import { isSecretOption, type RepositorySettings, requireValidSettings } from "../state/repository.js";
import { locate, type Options, requireCredentials, type ServiceFlags } from "./stores.js";

export interface RepositoryFlags extends ServiceFlags {
  readonly repo?: string;
  readonly stanza?: string;
  readonly passphraseFile?: string;
  readonly option?: readonly string[];
  readonly optionsFile?: string;
}

const secretsHint = "Put it in a file as NAME=VALUE, and name that with --options-file.";

/** Returns null without --repo. No error quotes a value, which may be a secret. @throws CliError, BackupError */
export async function readSettings(flags: RepositoryFlags): Promise<RepositorySettings | null> {
  const { repo, stanza = "main", optionsFile, passphraseFile } = flags;
  if (repo === undefined) {
    const others = [flags.stanza, flags.endpoint, flags.region, optionsFile, passphraseFile, flags.option];
    if (others.every((value) => value === undefined)) return null;
    throw new CliError("bad-usage", "the options that describe a repository require --repo");
  }
  const given = parseOptions(flags.option ?? [], (index) => `--option number ${index + 1}`);
  const secret = Object.keys(given).find(isSecretOption);
  if (secret !== undefined)
    throw new CliError("bad-usage", `option "${secret}" would be visible on the command line`, secretsHint);
  const lines =
    optionsFile === undefined ? [] : (await readTextOption(optionsFile, "--options-file")).split(/\r\n?|\n/);
  if (lines.some((line) => /^\s*(export\s+)?(aws_)?(secret.)?access.key/i.test(line))) {
    const hint = "Write the access key as repo1-s3-key=..., and the secret key as repo1-s3-key-secret=...";
    throw new CliError("bad-usage", `file "${optionsFile}" has AWS credentials instead of pgBackRest options`, hint);
  }
  const passphrase =
    passphraseFile === undefined ? null : (await readTextOption(passphraseFile, "--passphrase-file")).trim();
  const { location, place, defaults } = locate(repo, flags);
  const fromFlags: Options = { ...place, ...defaults, ...(passphrase !== null && { "repo1-cipher-pass": passphrase }) };
  const options = {
    ...fromFlags,
    ...parseOptions(lines, (index) => `line ${index + 1} of "${optionsFile}"`),
    ...given,
  };
  const decidedBy = {
    "--repo": ["repo1-s3-bucket", ...Object.keys(place)],
    "--endpoint":
      flags.endpoint === undefined
        ? []
        : ["repo1-s3-endpoint", "repo1-storage-port"].filter((name) => name in defaults),
    "--region": flags.region === undefined ? [] : ["repo1-s3-region"],
    "--passphrase-file": passphrase === null ? [] : ["repo1-cipher-pass"],
  };
  for (const [flag, names] of Object.entries(decidedBy)) {
    const changed = names.find((name) => options[name] !== fromFlags[name]);
    if (changed !== undefined) throw new CliError("bad-usage", `option "${changed}" conflicts with ${flag}`);
  }
  if ("repo1-cipher-pass" in options) {
    // pgBackRest ignores a passphrase that has no cipher.
    options["repo1-cipher-type"] ??= "aes-256-cbc";
    if (options["repo1-cipher-type"] === "none")
      throw new CliError("bad-usage", 'option "repo1-cipher-type" turns encryption off, but a passphrase is given');
  }
  requireCredentials(options);
  const settings = { location, stanza, options };
  requireValidSettings(settings);
  return settings;
}

/** The options that, with the location and the stanza, say which service holds a repository. */
const serviceOptions = ["repo1-s3-endpoint", "repo1-azure-account", "repo1-azure-endpoint", "repo1-storage-host"];

/**
 * Refuses to begin sending unencrypted backups to a remote store, unless the operator has declined encryption. The
 * repository in use needs no new choice, because it cannot be encrypted afterwards.
 * @param inUse the cluster's present settings, if they have the same location and stanza
 * @throws CliError
 */
export function requireEncryptionChoice(
  { location, options }: RepositorySettings,
  inUse: RepositorySettings | null,
  isDeclined: boolean,
): void {
  if ("repo1-cipher-pass" in options) {
    if (isDeclined) throw new CliError("bad-usage", "--no-encryption conflicts with the passphrase that is given");
    return;
  }
  const isInUse = inUse !== null && serviceOptions.every((name) => inUse.options[name] === options[name]);
  const isRemote = "repo1-type" in options;
  if (!isRemote || isInUse || isDeclined || options["repo1-cipher-type"] === "none") return;
  throw new CliError(
    "bad-usage",
    `backups in ${location} would not be encrypted, and they contain all data and the configuration's secrets`,
    "Add --passphrase-file FILE, and keep a copy of the passphrase outside the cluster. To decline encryption, or if the repository already has unencrypted backups, add --no-encryption.",
  );
}

function parseOptions(lines: readonly string[], placeOf: (index: number) => string): Options {
  const options = new Map<string, string>();
  for (const [index, line] of lines.entries()) {
    if (/^\s*([#;]|$|\[global\]\s*$)/.test(line)) continue;
    const [, name, value = ""] = /^(?:--)?([a-z][a-z0-9-]*)\s*=\s*(.*)$/s.exec(line.trim()) ?? [];
    if (name === undefined) throw new CliError("bad-usage", `${placeOf(index)} is not of the form NAME=VALUE`);
    const option = `option "${name}" (${placeOf(index)})`;
    // pgBackRest takes both literally, so an existing repository may have them in its passphrase.
    if (/^["'\u2018\u201c].*["'\u2019\u201d]$|\s[#;]/.test(value)) {
      const hint = "Write only the value. If they are part of a passphrase, use --passphrase-file.";
      throw new CliError("bad-usage", `${option} has quotes or a comment`, hint);
    }
    if ((options.get(name) ?? value) !== value) throw new CliError("bad-usage", `${option} already has another value`);
    options.set(name, value);
  }
  return Object.fromEntries(options);
}
