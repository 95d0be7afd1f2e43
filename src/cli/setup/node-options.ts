/** The options that `init` and `join` share: this node's settings. */

import { lookup } from "node:dns/promises";
import { isIP } from "node:net";
import { type Command, InvalidArgumentError } from "commander";
import { describeError } from "../../control/errors.js";
import { parseConninfo } from "../../postgres/client/conninfo.js";
import { CliError } from "../errors.js";
import { configFileOption } from "../program/options.js";
import { milliseconds, wholeNumber } from "../program/values.js";

export interface NodeFlags {
  readonly pgdata: string;
  readonly bindir?: string;
  readonly nodeId: string;
  readonly port: number;
  readonly raftPort: number;
  readonly httpPort: number;
  readonly listenAddresses: string;
  readonly advertiseDsn?: string;
  readonly replicationUser?: string;
  readonly peers?: string;
  readonly failoverTimeoutMs: number;
  readonly secretFile?: string;
  readonly tlsCertFile?: string;
  readonly tlsKeyFile?: string;
  readonly tlsCaFile?: string;
  readonly set: Readonly<Record<string, string>>;
  readonly superuser?: string;
  readonly auth?: string;
  readonly pwfile?: string;
  /** postgresql.conf of a server that exists, when it is elsewhere than in its data directory. */
  readonly configFile?: string;
  readonly yes?: boolean;
  readonly dryRun?: boolean;
}

/** Understood by postgres, prepare and supervise alike. */
export function configOption(configFile: string): string {
  return `--config-file=${configFile}`;
}

export function addNodeOptions(command: Command): Command {
  return command
    .requiredOption("--node-id <name>", "permanent name of this node, such as db1 (a-z, 0-9, _, . and -)", nodeId)
    .option("--port <port>", "PostgreSQL port", wholeNumber(1, 65535), 5432)
    .option("--raft-port <port>", "port for connections between agents", wholeNumber(1, 65535), 7400)
    .option(
      "--http-port <port>",
      "port for health checks, metrics and the HTTP API; 0 disables it",
      wholeNumber(0, 65535),
      8008,
    )
    .option("--listen-addresses <list>", "addresses to listen on", "*")
    .option("--advertise-dsn <dsn>", "connection string that other nodes use to reach this server", dsn)
    .option(
      "--replication-user <role>",
      "non-superuser role for streaming and cloning (default: the user in --advertise-dsn)",
      roleName,
    )
    .option("--peers <list>", "all nodes, including this one: name=host[:raftport],...", peers)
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

export function nodeId(text: string): string {
  if (/^[a-z0-9_.-]{1,63}$/.test(text)) return text;
  throw new InvalidArgumentError('Use 1 to 63 of the characters a-z, 0-9, "_", "." and "-".');
}

function dsn(text: string): string {
  try {
    const parameters = parseConninfo(text);
    if (parameters.has("password")) throw new Error("it holds a password: use passfile=FILE instead");
    return text;
  } catch (error) {
    throw new InvalidArgumentError(describeError(error));
  }
}

/** One that pg_hba.conf can name, and that means nothing else there. */
function roleName(text: string): string {
  if (/^[^"\p{C}]{1,63}$/u.test(text) && !/^(?:pg_|[+/@]|all$|replication$)/.test(text)) return text;
  throw new InvalidArgumentError(
    "Use 1 to 63 characters, no quotes; not all, replication, or one that begins with pg_.",
  );
}

/** Like the server's own check of pg_replica.peers, before anything is written. */
export function peers(text: string): string {
  parsePeers(text);
  return text;
}

export interface Peer {
  readonly name: string;
  readonly host: string;
  readonly port: number;
}

export function parsePeers(text: string): Peer[] {
  if (text.trim() === "") return [];
  const found = text.split(",").map((entry) => {
    const match = /^\s*([a-z0-9_.-]{1,63})\s*=\s*(?:\[([^\]\s]+)\]|([^\s:[\]=,"'/\\]+)):(\d{1,5})\s*$/.exec(entry);
    const port = Number(match?.[4]);
    const host = match?.[2] ?? match?.[3];
    if (match?.[1] === undefined || host === undefined || !(port >= 1 && port <= 65535)) {
      throw new InvalidArgumentError(
        `"${entry.trim()}" is not name=host:port, as in a=10.0.0.1:7400 or b=[fd00::2]:7400.`,
      );
    }
    return { name: match[1], host, port };
  });
  const twice = found.find((peer, index) => found.findIndex(({ name }) => name === peer.name) !== index);
  if (twice !== undefined) throw new InvalidArgumentError(`The node name "${twice.name}" stands there twice.`);
  return found;
}

export function isLoopback(host: string): boolean {
  return /^(?:localhost|127\.|::1$)/.test(host);
}

/**
 * All on one machine is a trial, and works. Elsewhere the others would look for this node on their own machines.
 * @throws CliError
 */
export function requireReachable({ peers: text = "", advertiseDsn = "" }: Pick<NodeFlags, "peers" | "advertiseDsn">) {
  const places = parsePeers(text);
  const wrong = places.find(({ host }) => isLoopback(host));
  if (places.every(({ host }) => isLoopback(host) || host === places[0]?.host)) return;
  const server = parseConninfo(advertiseDsn).get("host") ?? "";
  if (wrong === undefined && !isLoopback(server)) return;
  const said = wrong === undefined ? `--advertise-dsn names ${server}` : `--peers has ${wrong.name} at ${wrong.host}`;
  throw new CliError(
    "loopback",
    `${said}, which is another machine on each of them`,
    "Name the address by which the other machines reach that node.",
  );
}

function setting(text: string, before: Readonly<Record<string, string>>): Record<string, string> {
  const match = /^\s*([A-Za-z_][\w.]*)\s*=(.*)$/s.exec(text);
  if (match?.[1] === undefined || match[2] === undefined) {
    throw new InvalidArgumentError(`"${text}" is not name=value.`);
  }
  return { ...before, [match[1].toLowerCase()]: match[2].trim() };
}

/** What goes into pg_replica.conf. `bootstrap` is on for the first node only. */
export function nodeSettings(flags: NodeFlags, bootstrap: boolean): Record<string, string> {
  return {
    shared_preload_libraries: "pg_replica",
    listen_addresses: flags.listenAddresses,
    port: String(flags.port),
    wal_level: "replica",
    max_wal_senders: "16",
    max_replication_slots: "16",
    // A joining node gets its slot when it registers, which is after its clone: until then this keeps its WAL.
    wal_keep_size: "512MB",
    hot_standby: "on",
    wal_log_hints: "on",
    "pg_replica.node_id": flags.nodeId,
    "pg_replica.peers": flags.peers ?? "",
    "pg_replica.raft_port": String(flags.raftPort),
    "pg_replica.http_port": String(flags.httpPort),
    "pg_replica.bootstrap": bootstrap ? "on" : "off",
    "pg_replica.failover_timeout_ms": String(flags.failoverTimeoutMs),
    "pg_replica.advertise_dsn": flags.advertiseDsn ?? "",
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

/** The server looks in PATH and the usual places itself. */
function nodePath(): Record<string, string> {
  const usual = ["/usr/bin/node", "/usr/local/bin/node"].includes(process.execPath);
  return usual ? {} : { "pg_replica.node_path": process.execPath };
}

/**
 * Lines for pg_hba.conf that let the nodes' agents and receivers in, and nobody else. A node that has a name is let in by its present
 * address first: PostgreSQL asks the DNS for each name that it comes to, and would let nobody in while that is down.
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
  return places.flatMap((place) =>
    ["all", "replication"].map((database) => hbaLine(database, user ?? "all", place, method)),
  );
}

/** None for a host that is not there yet. */
async function findAddresses(host: string): Promise<string[]> {
  const found = await lookup(host, { all: true }).catch(() => []);
  return found.map(({ address }) => address);
}

export function hbaLine(database: string, user: string, host: string, method = "scram-sha-256"): string {
  return `host ${database} ${hbaQuoted(user)} ${hbaAddress(host)} ${method}`;
}

function hbaAddress(host: string): string {
  const family = isIP(host);
  if (family === 0) return hbaQuoted(host);
  return family === 4 ? `${host}/32` : `${host}/128`;
}

function hbaQuoted(text: string): string {
  if (/["\n\r]/.test(text)) throw new CliError("bad-name", `${JSON.stringify(text)} can not stand in pg_hba.conf`);
  return text === "all" || text === "samenet" ? text : `"${text}"`;
}

/** pg_replica.state_dir, absolute. */
export function stateDirectory(flags: NodeFlags): string {
  const named = flags.set["pg_replica.state_dir"] ?? "";
  if (named === "") return `${flags.pgdata}/pg_replica`;
  return named.startsWith("/") ? named : `${flags.pgdata}/${named}`;
}
