/** Turns the options that name a repository into pgBackRest's. */
import { isAbsolute, normalize } from "node:path";
import { CliError, describeError } from "../../../cli/errors.js";
import { decodeText } from "../../../control/values/text.js";
import { readBytes } from "../../../storage/limited-read.js";
import { isSecretOption, type RepositorySettings, requireValidSettings } from "../state/repository.js";

export interface RepositoryFlags {
  readonly repo?: string;
  readonly stanza?: string;
  readonly endpoint?: string;
  readonly region?: string;
  readonly passphraseFile?: string;
  readonly option?: readonly string[];
  readonly optionsFile?: string;
}

type Options = Record<string, string>;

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
  const lines = optionsFile === undefined ? [] : (await readFile(optionsFile, "--options-file")).split(/\r\n?|\n/);
  if (lines.some((line) => /^\s*(export\s+)?(aws_)?(secret.)?access.key/i.test(line))) {
    const hint = "Write the access key as repo1-s3-key=..., and the secret key as repo1-s3-key-secret=...";
    throw new CliError("bad-usage", `file "${optionsFile}" has AWS credentials instead of pgBackRest options`, hint);
  }
  const passphrase = passphraseFile === undefined ? null : (await readFile(passphraseFile, "--passphrase-file")).trim();
  const { location, storage } = locate(repo, flags);
  const fromFlags: Options = { ...storage, ...(passphrase !== null && { "repo1-cipher-pass": passphrase }) };
  const options = {
    ...fromFlags,
    ...parseOptions(lines, (index) => `line ${index + 1} of "${optionsFile}"`),
    ...given,
  };
  const decidedBy = {
    "--repo": ["repo1-path", "repo1-s3-bucket", ...("repo1-type" in storage ? ["repo1-type"] : [])],
    "--endpoint":
      flags.endpoint === undefined ? [] : ["repo1-s3-endpoint", "repo1-storage-port"].filter((name) => name in storage),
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
  const hasKeys = "repo1-s3-key-type" in options || ("repo1-s3-key" in options && "repo1-s3-key-secret" in options);
  if (options["repo1-type"] === "s3" && !hasKeys) {
    const hint = "Set repo1-s3-key and repo1-s3-key-secret in a file, and name that with --options-file.";
    throw new CliError("bad-usage", "an S3 repository needs credentials", hint);
  }
  const settings = { location, stanza, options };
  requireValidSettings(settings);
  return settings;
}

function locate(repo: string, { endpoint, region }: RepositoryFlags): { location: string; storage: Options } {
  if (isAbsolute(repo)) {
    if (endpoint !== undefined || region !== undefined)
      throw new CliError("bad-usage", "--endpoint and --region require a repository that begins with s3://");
    const location = normalize(repo).replace(/(.)\/$/, "$1");
    return { location, storage: { "repo1-path": location } };
  }
  const [, bucket, path = ""] = /^s3:\/\/([\w.-]+)((?:\/[^/?#@]+)*)\/?$/i.exec(repo) ?? [];
  if (bucket === undefined) {
    const hint = "Specify an absolute path or s3://BUCKET/PATH, without credentials.";
    throw new CliError("bad-usage", "invalid value for --repo", hint);
  }
  const storage = { "repo1-type": "s3", "repo1-s3-bucket": bucket, "repo1-path": path || "/" };
  return { location: `s3://${bucket}${path}`, storage: { ...storage, ...serviceOptions(endpoint, region) } };
}

/** Services other than Amazon's rarely have a host name for each bucket. */
function serviceOptions(endpoint: string | undefined, region: string | undefined): Options {
  if (endpoint === undefined) {
    if (region !== undefined) return { "repo1-s3-region": region, "repo1-s3-endpoint": `s3.${region}.amazonaws.com` };
    const hint = "Use --region for Amazon S3, and --endpoint for another service.";
    throw new CliError("bad-usage", "an S3 repository needs --region or --endpoint", hint);
  }
  const [, host, port] = /^(?:https:\/\/)?([\w.-]+)(?::(\d{1,5}))?\/?$/i.exec(endpoint) ?? [];
  if (host === undefined)
    throw new CliError("bad-usage", "invalid value for --endpoint", "Specify https://HOST[:PORT].");
  return {
    "repo1-s3-endpoint": host,
    "repo1-s3-region": region ?? "us-east-1",
    "repo1-s3-uri-style": "path",
    ...(port !== undefined && { "repo1-storage-port": port }),
  };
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

async function readFile(path: string, option: string): Promise<string> {
  try {
    const text = decodeText(await readBytes(path));
    if (text !== null) return text;
    throw new Error("it is not text");
  } catch (error) {
    throw new CliError("unreadable", `could not read file "${path}" (${option}): ${describeError(error)}`);
  }
}
