/** Turns the options that name a repository into pgBackRest's. */
import { isAbsolute, normalize } from "node:path";
import { isSecretOption, type RepositorySettings, requireValidSettings } from "../../control/backups/repository.js";
import { decodeText } from "../../control/values/text.js";
import { readBytes } from "../../storage/limited-read.js";
import { CliError, describeError } from "../errors.js";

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
  const lines = optionsFile === undefined ? [] : (await readFile(optionsFile, "--options-file")).split("\n");
  const passphrase = passphraseFile === undefined ? null : (await readFile(passphraseFile, "--passphrase-file")).trim();
  const { location, storage } = locate(repo, flags);
  const options: Options = {
    ...storage,
    ...(passphrase !== null && { "repo1-cipher-type": "aes-256-cbc", "repo1-cipher-pass": passphrase }),
    ...parseOptions(lines, (index) => `line ${index + 1} of "${optionsFile}"`),
    ...given,
  };
  const moved = ["repo1-path", "repo1-s3-bucket"].find((name) => options[name] !== storage[name]);
  if (moved !== undefined) throw new CliError("bad-usage", `option "${moved}" conflicts with --repo`);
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
  const [, bucket, path = ""] = /^s3:\/\/([\w.-]+)((?:\/[^/?#@]+)*)\/?$/.exec(repo) ?? [];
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
  const [, host, port] = /^(?:https:\/\/)?([\w.-]+)(?::(\d{1,5}))?\/?$/.exec(endpoint) ?? [];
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
  const entries = lines.flatMap((line, index) => {
    if (/^\s*(#|$|\[global\]\s*$)/.test(line)) return [];
    const [, name, value = ""] = /^\s*(?:--)?([a-z][a-z0-9-]*)\s*=(.*)$/s.exec(line) ?? [];
    if (name === undefined) throw new CliError("bad-usage", `${placeOf(index)} is not of the form NAME=VALUE`);
    return [[name, value.trim()] as const];
  });
  return Object.fromEntries(entries);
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
