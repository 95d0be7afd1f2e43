/** Writes PgBouncer's and the controller's files, and registers the key. A second run keeps the key, certificate and local.ini. */
import { createPrivateKey, X509Certificate } from "node:crypto";
import { existsSync, mkdirSync, readdirSync } from "node:fs";
import { resolve } from "node:path";
import { type AgentClient, readInformedView } from "../../../../cli/client/agent-client.js";
import { CliError, describeError, exitCodes } from "../../../../cli/errors.js";
import { readFileIfThere, replaceFileDurably } from "../../../../storage/durable-file.js";
import { readTextSync } from "../../../../storage/limited-read.js";
import type { ServerAddress } from "../../state/route.js";
import {
  type ControllerSettings,
  checkLayout,
  emptyLocalIni,
  noPrimaryIni,
  type PoolerLayout,
  pgbouncerIni,
  poolerPaths,
  primaryIni,
  readControllerSettings,
  versionIni,
} from "../directory/files.js";
import { poolerHba } from "../directory/hba.js";
import { iniSetting } from "../directory/ini.js";
import { describeSource, type Sources, saveSources } from "../directory/renewals.js";
import { type KeyPair, selfSignedKeyPair } from "../directory/self-signed.js";
import { sessionPolicy } from "../directory/sessions.js";
import { writePoolerTrust, writePublicCa } from "../directory/trust-files.js";
import { findPgbouncer, pgbouncerVersion } from "../processes/pgbouncer.js";
import { type Credentials, namesOfKey, obtainCredentials } from "./credentials.js";

export interface GenerateOptions
  extends Pick<PoolerLayout, "directory" | "bind" | "port" | "poolMode" | "socketTimeout"> {
  readonly cert?: string;
  readonly key?: string;
  readonly serverCa?: string;
  readonly cacert?: string;
}

type Inputs = ReturnType<typeof readInputs>;
type InputOptions = GenerateOptions & Pick<PoolerLayout, "requiresTls"> & { readonly address?: string | undefined };

/** The pooler key cannot read the cluster's lease, and only keepalives depend on it. */
const assumedLeaseMs = 3000;

/** Checks the options, and reads the files that they name. @throws CliError */
export function readInputs(options: InputOptions, leaseMs = assumedLeaseMs) {
  const directory = resolve(options.directory);
  const paths = poolerPaths(directory);
  const serverCa = readCertificate(options.serverCa, "--server-ca");
  const verifiesServers = serverCa !== undefined || existsSync(paths.serverCa);
  const layout: PoolerLayout = { ...options, directory, leaseMs, verifiesServers };
  checkLayout(layout);
  const tls = readKeyPair(options) ?? (existsSync(paths.cert) ? null : selfSignedKeyPair(options.address));
  const before = readControllerSettings(directory);
  const ca = readCertificate(options.cacert, "--cacert");
  const sources: Sources = {};
  if (options.cert && options.key && tls)
    sources.keyPair = describeSource([options.cert, options.key], [tls.cert, tls.key]);
  if (options.serverCa && serverCa) sources.serverCa = describeSource([options.serverCa], [serverCa]);
  else if (!verifiesServers && existsSync(paths.sources)) sources.serverCa = undefined;
  if (options.cacert && ca) sources.cacert = describeSource([options.cacert], [ca]);
  return { layout, serverCa, tls, before, sources, ca: ca ?? before?.ca };
}

/** What the cluster has said about its libraries. Both are false if it has not answered. */
interface Guards {
  /** The primary guards pooled sessions. */
  readonly isGuarded?: boolean;
  /** See `Route.isUpgraded`. */
  readonly isUpgraded?: boolean;
}

export function writeDirectory(
  { layout, serverCa, tls, before, sources, ca }: Inputs,
  { key, password, trust: offered }: Credentials,
  {
    primary,
    isGuarded = false,
    isUpgraded = false,
    ...controller
  }: { readonly primary: ServerAddress | null } & Guards & Pick<ControllerSettings, "agents" | "isReplaceable">,
): void {
  const paths = poolerPaths(layout.directory);
  createDirectory(layout.directory);
  // A pooler that has verified its cluster never goes back to plain HTTP.
  const trust = offered ?? (key === before?.key ? before.trust : undefined);
  replaceFileDurably(paths.controller, JSON.stringify({ port: layout.port, key, ...controller, ca, trust }));
  const lookupRole = namesOfKey(key).role;
  replaceFileDurably(paths.users, `"${lookupRole}" "${password}"\n`);
  if (tls !== null) {
    replaceFileDurably(paths.key, tls.key);
    replaceFileDurably(paths.cert, tls.cert, 0o644);
  }
  if (serverCa !== undefined) replaceFileDurably(paths.serverCa, serverCa);
  if (key !== before?.key || !existsSync(paths.primary))
    writeFirstTarget(layout, primary, { isGuarded: isGuarded && before === null, isUpgraded });
  if (!existsSync(paths.version)) replaceFileDurably(paths.version, versionIni());
  if (!existsSync(paths.local)) replaceFileDurably(paths.local, emptyLocalIni);
  saveSources(layout.directory, sources);
  if (!existsSync(paths.hba)) replaceFileDurably(paths.hba, poolerHba(null));
  replaceFileDurably(paths.config, pgbouncerIni(layout, lookupRole));
  writePoolerTrust(layout.directory, trust);
  writePublicCa(layout.directory, trust);
}

/**
 * Writes version.ini and primary.ini for the installed PgBouncer, which may start before the controller does. It reads the parameters
 * that it is to track only then. With an earlier library, tracking search_path would expose the lookup role (CVE-2025-12819).
 */
function writeFirstTarget(
  { directory, poolMode }: PoolerLayout,
  primary: ServerAddress | null,
  { isGuarded, isUpgraded }: Required<Guards>,
) {
  const paths = poolerPaths(directory);
  const version = pgbouncerVersion(findPgbouncer()) ?? "";
  const before = readFileIfThere(paths.version) ?? "";
  const text = (resetsAlways: boolean) =>
    versionIni(version, before, { resetsAlways, tracksMore: isUpgraded && before === "" });
  const ini = [`pool_mode = ${poolMode}`, text(true), readFileIfThere(paths.local)].join("\n");
  const expected = { version, extraParameters: iniSetting(ini, "track_extra_parameters") ?? "" };
  const { connectQuery, resetsAlways } = sessionPolicy(ini, expected, isGuarded && version !== "");
  replaceFileDurably(paths.version, text(resetsAlways));
  replaceFileDurably(paths.primary, primary === null ? noPrimaryIni : primaryIni(primary, connectQuery));
}

/** Gets what `writeDirectory` needs from a node, and registers the directory's key. */
export async function registerOnNode(agent: AgentClient, options: InputOptions, users: readonly string[]) {
  const { primary, agents, leaseMs, isUpgraded } = await readCluster(agent);
  const inputs = readInputs(options, leaseMs);
  const { directory, verifiesServers } = inputs.layout;
  // Either may fail, and must do so before a key is registered.
  primaryIni(primary);
  createDirectory(directory);
  const serverCa = verifiesServers ? resolve(options.serverCa ?? poolerPaths(directory).serverCa) : undefined;
  const credentials = await obtainCredentials(agent, { directory, users, primary, key: inputs.before?.key, serverCa });
  return { inputs, credentials, primary, agents, isGuarded: false, isUpgraded };
}

export function requireOwnDirectory(directory: string): void {
  if (existsSync(directory) && !existsSync(poolerPaths(directory).controller) && readdirSync(directory).length > 0) {
    throw new CliError("not-empty", `directory "${directory}" is not empty`, "Name a new or empty directory.");
  }
}

function createDirectory(directory: string): void {
  try {
    mkdirSync(directory, { recursive: true, mode: 0o700 });
  } catch (error) {
    const message = `could not create directory "${directory}": ${describeError(error)}`;
    throw new CliError("bad-directory", message, "Name a directory that this user can write to.");
  }
}

export async function readCluster(agent: AgentClient) {
  const { members, primary: name, leaseMs, standbyCluster, protocol = 0 } = await readInformedView(agent);
  if (standbyCluster !== undefined) {
    const hint = 'Run this command after "pg_replica promote-cluster".';
    throw new CliError("no-primary", "a standby cluster cannot register a proxy", hint, exitCodes.failed);
  }
  const primary = members.findLast((member) => member.name === name);
  if (primary === undefined) throw new CliError("no-primary", "the cluster has no primary yet", "", exitCodes.failed);
  const closed = members.find(({ role, apiUrl }) => role !== "witness" && apiUrl === null);
  if (closed !== undefined) {
    const message = `node "${closed.name}" has no HTTP endpoint for the proxy to follow`;
    throw new CliError("no-http", message, "Set pg_replica.http_port on every node.");
  }
  const agents = members.flatMap(({ apiUrl }) => apiUrl?.replace(/\/patroni$/, "") ?? []);
  return { primary, leaseMs, agents, isUpgraded: protocol >= 7 };
}

function readPem(file: string, option: string, parse: (text: string) => unknown): string {
  let text: string | undefined;
  try {
    text = readTextSync(file);
    parse(text);
    return text;
  } catch (error) {
    const why = text === undefined ? describeError(error) : "it does not hold the expected unencrypted PEM data";
    throw new CliError("unreadable", `could not read "${file}": ${why}`, `Check ${option}.`);
  }
}

export function readCertificate(file: string | undefined, option: string): string | undefined {
  return file === undefined ? undefined : readPem(file, option, (text) => new X509Certificate(text));
}

function readKeyPair(options: Pick<GenerateOptions, "cert" | "key">): KeyPair | null {
  const cert = readCertificate(options.cert, "--cert");
  if (cert === undefined && options.key === undefined) return null;
  if (cert === undefined || options.key === undefined) {
    throw new CliError("incomplete-tls", "--cert and --key must be used together");
  }
  const key = readPem(options.key, "--key", createPrivateKey);
  if (new X509Certificate(cert).checkPrivateKey(createPrivateKey(key))) return { cert, key };
  throw new CliError("bad-usage", `key "${options.key}" does not match certificate "${options.cert}"`);
}
