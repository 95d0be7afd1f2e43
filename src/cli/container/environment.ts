/** Reads a container's environment. The entry point has already resolved the _FILE variables. */
import { hostname } from "node:os";
import { dirname, isAbsolute, resolve } from "node:path";
import { minJoinSecretBytes } from "../../agent/adapters/provisioning/join-secret.js";
import { databaseDefaults } from "../../postgres/bootstrap/init.js";
import { parseBoolean } from "../../postgres/config/start-settings.js";
import { parseJoinToken, type TokenContents } from "../../transport/join-token.js";
import { isCertifiableHost, isCertifiableName } from "../../transport/pki.js";
import { readJoinSecret } from "../client/credentials.js";
import { CliError } from "../errors.js";
import { normalizePeers, type Peer, parsePeers, siteName } from "../node/peers.js";
import { wholeNumber } from "../options/values.js";
import type { Plan } from "../setup/layout.js";

export interface Container {
  /** As for a standby. */
  readonly plan: Plan;
  /** The other nodes. */
  readonly peers: readonly Peer[];
  /** True for the one node that may create the cluster. */
  readonly isFirst: boolean;
  /** Create it even if other nodes do not answer. */
  readonly forcesNewCluster: boolean;
  /** Null only without other nodes, or with a token. */
  readonly joinSecret: string | null;
  readonly joinToken: TokenContents | null;
  /** The options of `setup --restore`, if a new cluster is to come from a backup. */
  readonly restore: readonly string[];
  /** The options that name the cluster's repository. If it has backups, no empty database is created. */
  readonly repository: readonly string[];
  readonly database: NewDatabase;
  /** Join again after a removal. */
  readonly readmits: boolean;
  readonly allowOtherArchitecture: boolean;
}

export interface NewDatabase {
  readonly superuser: string;
  readonly name: string;
  readonly password: string;
  readonly authMethod: string;
  readonly initdbArguments: readonly string[];
}

export type Environment = Readonly<Record<string, string | undefined>>;

/** An empty variable counts as unset, as Compose passes on one that has no value. */
function readerOf(environment: Environment) {
  return <T>(name: string, fallback: string, parse: (text: string) => T): T => {
    try {
      return parse(environment[name] || fallback);
    } catch (error) {
      const cause = error instanceof Error ? error.message : String(error);
      throw new CliError("bad-usage", `invalid ${name}: ${cause.replace(/^--peers: /, "")}`);
    }
  };
}

/** A container that uses the cluster without being a member. */
export interface Visitor {
  readonly peers: readonly Peer[];
  readonly httpPort: number;
  readonly joinSecret: string;
}

/** @throws CliError */
export function readVisitor(environment: Environment): Visitor {
  const read = readerOf(environment);
  if (!environment.PG_REPLICA_PEERS)
    throw new CliError(
      "bad-peers",
      "PG_REPLICA_PEERS is not set",
      'List the nodes, as in "a,b,c", or set PG_REPLICA_PROXY_TOKEN.',
    );
  const raftPort = read("PG_REPLICA_RAFT_PORT", "7400", wholeNumber(1, 65535));
  return {
    peers: read("PG_REPLICA_PEERS", "", (text) => peerList(text, raftPort)),
    httpPort: read("PG_REPLICA_HTTP_PORT", "8008", wholeNumber(1, 65535)),
    joinSecret: joinSecret(readJoinSecret(environment), true) ?? "",
  };
}

/** @throws CliError */
export function readContainer(environment: Environment, bindir: string): Container {
  const read = readerOf(environment);
  const joinToken = read("PG_REPLICA_JOIN_TOKEN", "", optionalToken);
  const nodeId = read("PG_REPLICA_NODE_ID", hostname().toLowerCase(), nodeName);
  const raftPort = read("PG_REPLICA_RAFT_PORT", "7400", wholeNumber(1, 65535));
  const alone = `${nodeId}=${environment.PG_REPLICA_HOST || hostname()}`;
  const peers = read("PG_REPLICA_PEERS", alone, (text) => peerList(text, raftPort));
  const self = requireSelf(peers, nodeId, raftPort);
  const forcesNewCluster = read("PG_REPLICA_NEW_CLUSTER", "off", onOrOff);
  const superuser = environment.POSTGRES_USER || "postgres";
  const initdbArguments = read("POSTGRES_INITDB_ARGS", "", splitWords);
  return {
    plan: {
      role: "standby",
      nodeId,
      address: self.host,
      raftPort,
      bindir,
      superuser,
      adopt: false,
      isCreated: false,
      ...(environment.PG_REPLICA_SITE && { site: read("PG_REPLICA_SITE", "", siteName) }),
      port: read("PGPORT", "5432", wholeNumber(1, 65535)),
      httpPort: read("PG_REPLICA_HTTP_PORT", "8008", wholeNumber(0, 65535)),
      pgdata: read("PGDATA", "", directory),
      waldir: environment.POSTGRES_INITDB_WALDIR ? read("POSTGRES_INITDB_WALDIR", "", directory) : undefined,
      memorySizing: read("PG_REPLICA_MEMORY_SIZING", "on", onOrOff),
      set: {},
    },
    peers: peers.filter((peer) => peer !== self),
    isFirst: joinToken === null && (forcesNewCluster || peers[0] === self),
    forcesNewCluster,
    joinSecret: joinSecret(readJoinSecret(environment), peers.length > 1 && joinToken === null),
    joinToken,
    restore: read("PG_REPLICA_RESTORE", "", splitWords),
    repository: read("PG_REPLICA_REPOSITORY", "", splitWords),
    database: {
      superuser,
      name: environment.POSTGRES_DB || superuser,
      password: environment.POSTGRES_PASSWORD ?? "",
      authMethod: read("POSTGRES_HOST_AUTH_METHOD", "", oneLine),
      initdbArguments: [...localeArguments(environment, initdbArguments), ...initdbArguments],
    },
    readmits: read("PG_REPLICA_READMIT", "off", onOrOff),
    allowOtherArchitecture: read("PG_REPLICA_ALLOW_OTHER_ARCHITECTURE", "off", onOrOff),
  };
}

/** The locales that initdb would take from its environment, which it does not get. A given --locale replaces them all. */
function localeArguments(environment: Environment, given: readonly string[]): string[] {
  const locale = `--locale=${environment.LC_ALL || environment.LANG || databaseDefaults.locale}`;
  if (environment.LC_ALL || given.some((argument) => /^--(locale(=|$)|no-locale$)/.test(argument))) return [locale];
  const categories = ["collate", "ctype", "messages", "monetary", "numeric", "time"].flatMap((category) => {
    const value = environment[`LC_${category.toUpperCase()}`];
    return value ? [`--lc-${category}=${value}`] : [];
  });
  return [locale, ...categories];
}

function nodeName(text: string): string {
  if (isCertifiableName(text)) return text;
  throw new Error(`"${text}" is not a node name; use up to 63 of the characters a-z, 0-9, "_", "." and "-"`);
}

/** A name without an address is also the host name. */
function peerList(text: string, raftPort: number): Peer[] {
  const entries = text.replace(/\s*=\s*/g, "=").match(/[^\s,;]+/g) ?? [];
  const named = entries.map((entry) => (entry.includes("=") ? entry : `${entry}=${entry}`));
  const peers = parsePeers(normalizePeers(named.join(), raftPort));
  const wrong = peers.find(({ host }) => !isCertifiableHost(host));
  if (wrong !== undefined) throw new Error(`"${wrong.host}" is not a host name or an IP address`);
  return peers;
}

function requireSelf(peers: readonly Peer[], nodeId: string, raftPort: number): Peer {
  const self = peers.find(({ name }) => name === nodeId);
  if (self === undefined) {
    const hint = "Set the container's host name, or PG_REPLICA_NODE_ID, to one of the listed names.";
    throw new CliError("bad-peers", `PG_REPLICA_PEERS does not list this node, "${nodeId}"`, hint);
  }
  if (self.port === raftPort) return self;
  const message = `PG_REPLICA_PEERS lists this node on port ${self.port}, but it listens on ${raftPort}`;
  throw new CliError("bad-peers", message, "Set PG_REPLICA_RAFT_PORT.");
}

function joinSecret(secret: string, isNeeded: boolean): string | null {
  if (Buffer.byteLength(secret) >= minJoinSecretBytes) return secret;
  if (secret === "" && !isNeeded) return null;
  throw new CliError(
    "bad-secret",
    `PG_REPLICA_JOIN_SECRET is ${secret === "" ? "not set" : `shorter than ${minJoinSecretBytes} bytes`}`,
    'Give all containers the same value, such as the output of "openssl rand -hex 32".',
  );
}

function optionalToken(text: string): TokenContents | null {
  const token = parseJoinToken(text);
  if (token === null && text !== "") throw new Error('copy the whole output of "pg_replica token create"');
  return token;
}

function onOrOff(text: string): boolean {
  const value = parseBoolean(text);
  if (value === null) throw new Error('use "on" or "off"');
  return value;
}

function directory(text: string): string {
  if (!isAbsolute(text) || dirname(resolve(text)) === "/") throw new Error("use a subdirectory of a volume");
  return resolve(text);
}

function oneLine(text: string): string {
  if (/\p{Cc}/u.test(text.trim())) throw new Error("it must be a single line");
  return text.trim();
}

/** Splits as a shell does, with quotes and backslashes, but expands and runs nothing. */
export function splitWords(text: string): string[] {
  const part = /'([^']*)'|"((?:[^"\\]|\\.)*)"|\\(.)|([^\s'"\\]+)/gsy;
  const words = text.match(/(?:'[^']*'|"(?:[^"\\]|\\.)*"|\\.|[^\s'"\\])+|\S/gs) ?? [];
  return words.map((word) => {
    const parts = [...word.matchAll(part)];
    if (parts.length === 0) throw new Error("a quotation is not closed");
    return parts
      .map(([, single, double, escaped, bare]) => single ?? double?.replace(/\\(["\\$`])/g, "$1") ?? escaped ?? bare)
      .join("");
  });
}
