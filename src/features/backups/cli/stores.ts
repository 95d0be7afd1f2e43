/** The kinds of storage that --repo can name, and pgBackRest's options for each. No error quotes a value. */
import { isAbsolute, normalize } from "node:path";
import { CliError } from "../../../cli/errors.js";
import { hostCheckOption } from "../state/repository.js";

export type Options = Record<string, string>;

export interface ServiceFlags {
  readonly endpoint?: string;
  readonly region?: string;
}

export interface Store {
  /** A path or a URL, for display. */
  readonly location: string;
  /** What --repo decides. */
  readonly place: Options;
  /** What the operator may override, unless --endpoint or --region has decided it. */
  readonly defaults: Options;
}

const bucketPattern = /^(s3|azure):\/\/([\w.-]+)((?:\/[^/?#@]+)*)\/?$/i;
const sftpPattern = /^sftp:\/\/([^\s:/]+)@([\w.-]+|\[[\da-f:.]+\])(?::(\d{1,5}))?((?:\/[^/?#@]+)+|(?=\/))\/?$/i;

/** @throws CliError */
export function locate(repo: string, flags: ServiceFlags): Store {
  const store = directory(repo) ?? bucket(repo, flags) ?? sftpServer(repo);
  if (store === null) {
    const hint =
      "Specify an absolute path, s3://BUCKET/PATH, azure://CONTAINER/PATH or sftp://USER@HOST[:PORT]/PATH, without a password or key.";
    throw new CliError("bad-usage", "invalid value for --repo", hint);
  }
  if (store.place["repo1-type"] !== "s3" && (flags.endpoint !== undefined || flags.region !== undefined))
    throw new CliError("bad-usage", "--endpoint and --region require a repository that begins with s3://");
  return store;
}

function directory(repo: string): Store | null {
  if (!isAbsolute(repo)) return null;
  const location = normalize(repo).replace(/(.)\/$/, "$1");
  return { location, place: { "repo1-path": location }, defaults: {} };
}

function bucket(repo: string, flags: ServiceFlags): Store | null {
  const [, scheme = "", name, path = ""] = bucketPattern.exec(repo) ?? [];
  if (name === undefined) return null;
  const type = scheme.toLowerCase();
  const nameOption = type === "s3" ? "repo1-s3-bucket" : "repo1-azure-container";
  return {
    location: `${type}://${name}${path}`,
    place: { "repo1-type": type, [nameOption]: name, "repo1-path": path || "/" },
    defaults: type === "s3" ? s3Service(flags) : {},
  };
}

/** Services other than Amazon's rarely have a host name for each bucket. */
function s3Service({ endpoint, region }: ServiceFlags): Options {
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

/** The check is named although it is the default, so that a pgBackRest that lacks it is refused. */
function sftpServer(repo: string): Store | null {
  const [, user, host, port, path = ""] = sftpPattern.exec(repo) ?? [];
  if (user === undefined || host === undefined) return null;
  return {
    location: `sftp://${user}@${host}${port === undefined ? "" : `:${port}`}${path || "/"}`,
    place: {
      "repo1-type": "sftp",
      "repo1-sftp-host": host.replace(/^\[|\]$/g, ""),
      "repo1-sftp-host-port": port ?? "22",
      "repo1-sftp-host-user": user,
      "repo1-path": path || "/",
    },
    defaults: { [hostCheckOption]: "strict", "repo1-sftp-host-key-hash-type": "sha256" },
  };
}

/** @throws CliError */
export function requireCredentials(options: Options): void {
  const has = (...names: string[]) => names.every((name) => name in options);
  const inFile = (names: string) => `Set ${names} in a file, and name that with --options-file.`;
  const type = options["repo1-type"];
  if (type === "s3" && !has("repo1-s3-key-type") && !has("repo1-s3-key", "repo1-s3-key-secret")) {
    const hint = inFile("repo1-s3-key and repo1-s3-key-secret");
    throw new CliError("bad-usage", "an S3 repository needs credentials", hint);
  }
  const azureKey = options["repo1-azure-key-type"] === "auto" ? [] : ["repo1-azure-key"];
  if (type === "azure" && !has("repo1-azure-account", ...azureKey)) {
    const hint = inFile("repo1-azure-account and repo1-azure-key");
    throw new CliError("bad-usage", "an Azure repository needs credentials", hint);
  }
  // The server and the commands work in different directories.
  if (type === "sftp" && !/^~?\//.test(options["repo1-sftp-private-key-file"] ?? "")) {
    const hint = "Add --option repo1-sftp-private-key-file=FILE, with an absolute path that every data node has.";
    throw new CliError("bad-usage", "an SFTP repository needs a private key", hint);
  }
}
