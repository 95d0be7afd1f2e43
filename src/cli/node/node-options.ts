/** The options that `init` and `join` share, and the settings and pg_hba.conf entries that follow from them. */

import { lookup } from "node:dns/promises";
import { existsSync } from "node:fs";
import { isIP } from "node:net";
import { resolve } from "node:path";
import { type Command, InvalidArgumentError } from "commander";
import { describeError } from "../../control/errors.js";
import { parseConninfo, requiresTls, withParameters } from "../../postgres/client/conninfo.js";
import { withOwnLibrary } from "../../postgres/config/settings.js";
import { parseInteger, parseList } from "../../postgres/config/start-settings.js";
import { isSettingName, unquoteSetting } from "../../postgres/formats/config-file.js";
import { isPrivateRuntime, isSystemRuntime } from "../../postgres/server/runtime.js";
import { CliError } from "../errors.js";
import { configFileOption } from "../options/options.js";
import { absolutePath, expandHome } from "../options/paths.js";
import { milliseconds, wholeNumber } from "../options/values.js";
import type { InitdbChoices } from "./initdb-options.js";
import { isLoopback, nodeId, normalizePeers, parsePeers, siteName } from "./peers.js";

export interface NodeFlags {
  /** True if the data directory's last start says nothing about who may connect, as for a clone, a restore or a container. */
  readonly hasNoFormerClients?: boolean;
  readonly pgdata: string;
  readonly bindir?: string;
  readonly nodeId: string;
  readonly site?: string;
  readonly port: number;
  readonly raftPort: number;
  readonly httpPort: number;
  readonly listenAddresses: string;
  readonly advertiseDsn?: string;
  /** Advertised in place of `advertiseDsn`, which remains the login to a server that has no TLS yet. See node-tls.ts. */
  readonly tlsDsn?: string;
  readonly replicationUser?: string;
  readonly peers?: string;
  readonly failoverTimeoutMs: number;
  readonly secretFile?: string;
  readonly tlsCertFile?: string;
  readonly tlsKeyFile?: string;
  readonly tlsCaFile?: string;
  readonly set: Readonly<Record<string, string>>;
  readonly superuser?: string;
  /** A login to the running server that is adopted, if `advertiseDsn` lacks the password. */
  readonly superuserDsn?: string | undefined;
  readonly auth?: string;
  readonly pwfile?: string;
  readonly initdb?: InitdbChoices | undefined;
  /** The configuration file of an existing server, if it is outside the data directory. */
  readonly configFile?: string;
  readonly yes?: boolean;
  readonly dryRun?: boolean;
}

/** Returns an option that postgres, prepare and supervise all accept. */
export function configOption(configFile: string): string {
  return `--config-file=${configFile}`;
}

export function addNodeOptions(command: Command): Command {
  return command
    .requiredOption("--node-id <name>", "permanent name of this node, such as db1 (a-z, 0-9, _, . and -)", nodeId)
    .option("--site <name>", "data center or zone that this node runs in", siteName)
    .option("--port <port>", "PostgreSQL port", wholeNumber(1, 65535), 5432)
    .option("--raft-port <port>", "port for connections between agents", wholeNumber(1, 65535), 7400)
    .option(
      "--http-port <port>",
      "port for health checks, metrics and the HTTP API; 0 disables it",
      wholeNumber(0, 65535),
      8008,
    )
    .option("--listen-addresses <list>", "addresses to listen on", "*")
    .option(
      "--advertise-dsn <dsn>",
      "connection string that other nodes use to reach this server (default sslmode: require, except on loopback)",
    )
    .option(
      "--replication-user <role>",
      "non-superuser role for streaming and cloning (default: the user in --advertise-dsn)",
      roleName,
    )
    .option("--peers <list>", "all nodes, including this one: name=host[:raftport],...")
    .option(
      "--failover-timeout-ms <ms>",
      "how long the primary may write without a majority",
      milliseconds(500, 600_000),
      3000,
    )
    .option("--secret-file <file>", "file containing the cluster secret (default: PGDATA.secret, created by init)")
    .option("--tls-cert-file <file>", "certificate for connections between agents, with the node name as a SAN")
    .option("--tls-key-file <file>", "private key for --tls-cert-file")
    .option("--tls-ca-file <file>", "CA certificate that signed the node certificates")
    .addOption(configFileOption)
    .option("-y, --yes", "do not prompt before changing an existing server's configuration")
    .option("--dry-run", "run the checks and show the plan, but change nothing")
    .option("--set <name=value>", "set a server parameter on this node (can be repeated)", setting, {});
}

/**
 * Brings the options into canonical form. A parameter that has its own option means the same when given with --set.
 * @throws CliError
 */
export function normalizeFlags<T extends NodeFlags>(given: T): T {
  const pgdata = resolve(given.pgdata);
  const set = { ...given.set };
  const take = (name: string): string | undefined => {
    const value = set[`pg_replica.${name}`];
    delete set[`pg_replica.${name}`];
    return value;
  };
  // An option's path is relative to the current directory, and a parameter's to the data directory.
  const file = (name: string, option: string | undefined): string | undefined => {
    const value = take(name);
    return value === undefined ? option && resolve(option) : value && resolve(pgdata, value);
  };
  if (set.hba_file !== undefined) set.hba_file = resolve(pgdata, set.hba_file);
  if (set.unix_socket_directories !== undefined) requireSocketDirectory(set.unix_socket_directories, pgdata);
  const raftPort = parseInteger(set["pg_replica.raft_port"] ?? "") || given.raftPort;
  const dsn = take("advertise_dsn") ?? given.advertiseDsn;
  return {
    ...given,
    pgdata,
    raftPort,
    site: take("site") ?? given.site,
    nodeId: take("node_id") ?? given.nodeId,
    peers: normalizePeers(take("peers") ?? given.peers ?? "", raftPort),
    advertiseDsn: dsn ? normalizeDsn(dsn) : undefined,
    replicationUser: take("replication_user") || given.replicationUser,
    secretFile: file("secret_file", given.secretFile),
    tlsCertFile: file("tls_cert_file", given.tlsCertFile),
    tlsKeyFile: file("tls_key_file", given.tlsKeyFile),
    tlsCaFile: file("tls_ca_file", given.tlsCaFile),
    set,
  };
}

/** This is not an option parser, because Commander's error message would repeat a password. */
function normalizeDsn(dsn: string): string {
  try {
    const parameters = parseConninfo(dsn);
    if (parameters.has("password")) throw new Error("it contains a password; use passfile=FILE instead");
    // The server runs in the data directory, where a path relative to the current directory would not work.
    const paths = ["passfile", "sslcert", "sslkey", "sslrootcert", "sslcrl"].flatMap((keyword) => {
      const path = parameters.get(keyword) ?? "";
      const isLocal = path.startsWith("~/") || (!path.startsWith("/") && path !== "system" && existsSync(path));
      return isLocal ? [[keyword, absolutePath(path)]] : [];
    });
    return paths.length === 0 ? dsn : withParameters(dsn, Object.fromEntries(paths));
  } catch (error) {
    const hint = 'Use a connection string such as "host=10.0.0.1 port=5432 user=postgres".';
    throw new CliError("bad-dsn", `invalid --advertise-dsn: ${describeError(error)}`, hint);
  }
}

/** Returns the directory that will hold the agent's socket. @throws CliError */
export function requireSocketDirectory(directories: string, pgdata: string): string {
  const [first = ""] = parseList(directories);
  if (first.startsWith("/") && !`${resolve(first)}/`.startsWith(`${pgdata}/`)) return first;
  throw new CliError(
    "socket-directory",
    `unix_socket_directories is "${directories}", but its first entry must be an absolute path outside the data directory`,
    "Use --set unix_socket_directories=/var/run/postgresql.",
  );
}

const authMethods = ["scram-sha-256", "md5", "trust", "cert", "password"];

export function authMethod(text: string): string {
  if (authMethods.includes(text.toLowerCase())) return text.toLowerCase();
  throw new InvalidArgumentError(`Use one of: ${authMethods.join(", ")}.`);
}

export function needsPassword(auth: string): boolean {
  return auth === "scram-sha-256" || auth === "md5" || auth === "password";
}

/** Accepts only names that have no special meaning in pg_hba.conf. */
function roleName(text: string): string {
  if (/^[^"\p{C}]{1,63}$/u.test(text) && !/^(?:pg_|[+/@]|all$|replication$)/.test(text)) return text;
  throw new InvalidArgumentError(
    'Use 1 to 63 characters without double quotes. "all", "replication" and the prefixes pg_, +, / and @ are reserved.',
  );
}

/**
 * Rejects loopback addresses, unless all nodes run on one host.
 * @throws CliError
 */
export function requireReachable({ peers: text = "", advertiseDsn = "" }: Pick<NodeFlags, "peers" | "advertiseDsn">) {
  const places = parsePeers(text);
  const wrong = places.find(({ host }) => isLoopback(host));
  if (places.every(({ host }) => isLoopback(host) || host === places[0]?.host)) return;
  const server = parseConninfo(advertiseDsn).get("host") ?? "";
  if (wrong === undefined && !isLoopback(server)) return;
  const subject =
    wrong === undefined ? `--advertise-dsn specifies ${server}` : `--peers lists node "${wrong.name}" at ${wrong.host}`;
  throw new CliError(
    "loopback",
    `${subject}, a loopback address that the other hosts cannot reach`,
    "Use the node's network address.",
  );
}

/** Accepts the spellings of postgresql.conf (name = 'value') and of `postgres -c` (dashes in the name). */
export function setting(text: string, before: Readonly<Record<string, string>> = {}): Record<string, string> {
  const [, written, rest = ""] = /^\s*([^=]*?)\s*=(.*)$/s.exec(text) ?? [];
  if (written === undefined) throw new InvalidArgumentError("Expected name=value.");
  const name = written.toLowerCase().replaceAll("-", "_");
  if (!isSettingName(name)) throw new InvalidArgumentError(`"${written}" is not a parameter name.`);
  const value = unquoteSetting(rest.trim());
  if (name === "shared_preload_libraries") return { ...before, [name]: withOwnLibrary(value) };
  return { ...before, [name]: /_(?:file|path|dir|directory|directories)$/.test(name) ? expandHome(value) : value };
}

/** Returns the contents of pg_replica.conf. `bootstrap` is true only for the first node. */
export function nodeSettings(flags: NodeFlags, bootstrap: boolean): Record<string, string> {
  return {
    shared_preload_libraries: "pg_replica",
    listen_addresses: flags.listenAddresses,
    port: String(flags.port),
    wal_level: "replica",
    max_wal_senders: "16",
    max_replication_slots: "16",
    // A joining node gets a slot only after it is cloned and started. This retains its WAL in the meantime.
    wal_keep_size: "512MB",
    hot_standby: "on",
    wal_log_hints: "on",
    "pg_replica.node_id": flags.nodeId,
    ...(flags.site ? { "pg_replica.site": flags.site } : {}),
    "pg_replica.peers": flags.peers ?? "",
    "pg_replica.raft_port": String(flags.raftPort),
    "pg_replica.http_port": String(flags.httpPort),
    "pg_replica.bootstrap": bootstrap ? "on" : "off",
    "pg_replica.failover_timeout_ms": String(flags.failoverTimeoutMs),
    "pg_replica.advertise_dsn": flags.tlsDsn ?? flags.advertiseDsn ?? "",
    ...(flags.replicationUser === undefined ? {} : { "pg_replica.replication_user": flags.replicationUser }),
    "pg_replica.secret_file": flags.secretFile ?? "",
    ...tlsSettings(flags),
    ...nodePath(),
    ...flags.set,
  };
}

function tlsSettings({ tlsCertFile, tlsKeyFile, tlsCaFile }: NodeFlags): Record<string, string> {
  if (tlsCertFile === undefined && tlsKeyFile === undefined && tlsCaFile === undefined) return {};
  return {
    "pg_replica.tls_cert_file": tlsCertFile ?? "",
    "pg_replica.tls_key_file": tlsKeyFile ?? "",
    "pg_replica.tls_ca_file": tlsCaFile ?? "",
  };
}

/** The setting is needed only if Node.js is not in a directory that the server always searches. */
function nodePath(): Record<string, string> {
  const usual = isSystemRuntime(process.execPath) || isPrivateRuntime(process.execPath);
  return usual ? {} : { "pg_replica.node_path": process.execPath };
}

/**
 * Returns the pg_hba.conf entries that admit the other nodes. Current IP addresses come before host names, because
 * PostgreSQL resolves each name that it reaches, and would reject the nodes during a DNS outage.
 */
export async function hbaLines(flags: NodeFlags, find = findAddresses): Promise<string[]> {
  const user =
    flags.replicationUser ??
    (flags.advertiseDsn === undefined ? undefined : parseConninfo(flags.advertiseDsn).get("user")) ??
    flags.superuser;
  const method = flags.auth ?? "scram-sha-256";
  const hosts = parsePeers(flags.peers ?? "").map((peer) => peer.host);
  const addresses = (await Promise.all(hosts.map(find))).flat();
  const places = hosts.length === 0 ? ["samenet"] : [...new Set([...addresses, ...hosts])];
  const hasTls = requiresTls(flags.tlsDsn ?? flags.advertiseDsn ?? "");
  return places.flatMap((place) =>
    ["all", "replication"].map((database) => hbaLine(database, user ?? "all", place, hasTls, method)),
  );
}

/** Returns no addresses for a host that does not exist yet. */
async function findAddresses(host: string): Promise<string[]> {
  const found = await lookup(host, { all: true }).catch(() => []);
  return found.map(({ address }) => address);
}

export function hbaLine(
  database: string,
  user: string,
  host: string,
  hasTls: boolean,
  method = "scram-sha-256",
): string {
  // PostgreSQL refuses to start if "cert" appears in any other type of entry.
  const type = hasTls || method === "cert" ? "hostssl" : "host";
  return `${type} ${database} ${hbaQuoted(user)} ${hbaAddress(host)} ${method}`;
}

function hbaAddress(host: string): string {
  const family = isIP(host);
  if (family === 0) return hbaQuoted(host);
  return family === 4 ? `${host}/32` : `${host}/128`;
}

function hbaQuoted(text: string): string {
  if (/["\n\r]/.test(text)) throw new CliError("bad-name", `${JSON.stringify(text)} cannot be used in pg_hba.conf`);
  return text === "all" || text === "samenet" ? text : `"${text}"`;
}

/** Returns the absolute path of the state directory. */
export function stateDirectory(flags: NodeFlags): string {
  const named = flags.set["pg_replica.state_dir"] ?? "";
  if (named === "") return `${flags.pgdata}/pg_replica`;
  return named.startsWith("/") ? named : `${flags.pgdata}/${named}`;
}
