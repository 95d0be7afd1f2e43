/**
 * Makes TLS the default of `init` and `join`. A node on the network advertises sslmode=require, so that replication, clones and
 * rewinds are encrypted, and its server gets a placeholder certificate unless it has one of its own. Nobody can verify that
 * certificate, so the nodes of a new database use channel binding, with which a server proves that it knows the password.
 */
import { existsSync } from "node:fs";
import { hostname } from "node:os";
import { join, resolve } from "node:path";
import { splitAddress } from "../../control/diagnosis/view.js";
import { checkServerTls, defaultTlsFiles } from "../../postgres/checks/server-tls.js";
import { parseConninfo, requiresTls, withParameters } from "../../postgres/client/conninfo.js";
import {
  hostsOf,
  isLocalHost,
  mayVerifyByEnvironment,
  noRootCertificate,
  withRemoteTls,
  withRequiredTls,
} from "../../postgres/client/required-tls.js";
import { writeNodeConfiguration } from "../../postgres/config/settings.js";
import { parseBoolean, readStartSettings, type StartSettings } from "../../postgres/config/start-settings.js";
import { replaceFileDurably } from "../../storage/durable-file.js";
import { createPlaceholder, isPlaceholderFile } from "../../transport/pki.js";
import { CliError, describeError } from "../errors.js";
import type { NodeFlags } from "./node-options.js";
import { parsePeers } from "./peers.js";

type TlsFlags = Pick<NodeFlags, "nodeId" | "peers" | "advertiseDsn" | "set">;
type Values = StartSettings["values"];

const declineOption = "--set ssl=off";

/** The host that the agent advertises if --advertise-dsn is not given. */
function ownHost({ nodeId, peers = "" }: TlsFlags): string {
  return parsePeers(peers).find(({ name }) => name === nodeId)?.host ?? hostname();
}

function isOnNetwork(flags: TlsFlags): boolean {
  const own = flags.advertiseDsn === undefined ? [ownHost(flags)] : hostsOf(flags.advertiseDsn);
  return ![...own, ...parsePeers(flags.peers ?? "").map(({ host }) => host)].every(isLocalHost);
}

function modeOf(dsn = ""): string {
  return parseConninfo(dsn).get("sslmode") ?? "";
}

function declinesTls({ advertiseDsn, set }: TlsFlags): boolean {
  return parseBoolean(set.ssl ?? "") === false || modeOf(advertiseDsn) === "disable";
}

/** Sets `tlsDsn`, unless the node is on loopback or the operator has decided about TLS. */
export function withTlsDsn<T extends TlsFlags & Pick<NodeFlags, "port" | "tlsDsn">>(flags: T, port = flags.port): T {
  const { advertiseDsn } = flags;
  // A placeholder would not pass a verification, so the certificates are then left to the operator.
  if (!isOnNetwork(flags) || declinesTls(flags) || modeOf(advertiseDsn).startsWith("verify")) return flags;
  const dsn = advertiseDsn ?? withParameters("", { host: ownHost(flags), port: flags.set.port ?? String(port) });
  return { ...flags, tlsDsn: mayVerifyByEnvironment(dsn) ? dsn : withRequiredTls(dsn) };
}

/** Adds a parameter to a string that encrypts without verifying, unless the operator may have chosen another value. */
function withDefault(dsn: string, keyword: string, value: string): string {
  const parameters = parseConninfo(dsn);
  const isOpen = modeOf(dsn) === "require" && !parameters.has(keyword) && !parameters.has("service");
  return isOpen ? withParameters(dsn, { [keyword]: value }) : dsn;
}

/** Only for a server that is known to ask the other nodes for SCRAM. An existing database may have MD5 hashes or other methods. */
export function withChannelBinding<T extends Pick<NodeFlags, "tlsDsn">>(flags: T): T {
  const { tlsDsn } = flags;
  return tlsDsn === undefined ? flags : { ...flags, tlsDsn: withDefault(tlsDsn, "channel_binding", "require") };
}

interface JoinedCluster {
  readonly members: ReadonlyArray<{ readonly name: string; readonly address: string; readonly dsn: string }>;
  readonly isFirstMembership?: boolean | undefined;
}

export type JoinTls = { readonly kind: "tls" | "unchanged" } | { readonly kind: "plain"; readonly warning: string };

/**
 * A joining node uses TLS if its cluster does, or if it is the first on the network. A cluster that already replicates between
 * hosts without TLS can still add and replace nodes.
 * @throws CliError if the cluster would begin to do so, or if the cloned pg_hba.conf would not admit the other nodes
 */
export function planJoinTls(flags: TlsFlags, { members, isFirstMembership }: JoinedCluster): JoinTls {
  const servers = members.filter(({ dsn }) => dsn !== "");
  const remote = servers.filter(({ dsn }) => !hostsOf(dsn).every(isLocalHost));
  if (declinesTls(flags)) {
    if (remote.length === 0 || !servers.every(({ dsn }) => requiresTls(dsn))) return { kind: "unchanged" };
    const hint = `Omit ${declineOption} and sslmode=disable.`;
    throw new CliError("no-tls", "the cluster's nodes require TLS, so this node cannot do without it", hint);
  }
  if (remote.every(({ dsn }) => modeOf(dsn) === "disable") && remote.length > 0) return { kind: "unchanged" };
  const mayRequireTls = (dsn: string) => requiresTls(dsn) || parseConninfo(dsn).has("service");
  if (remote.length === 0 || remote.some(({ dsn }) => mayRequireTls(dsn))) return { kind: "tls" };
  const hosts = new Set(members.map(({ address }) => splitAddress(address).host));
  const isReplacement = members.some(({ name }) => name === flags.nodeId);
  if (isFirstMembership === true && hosts.size === 1 && !hosts.has(ownHost(flags)) && !isReplacement) {
    throw new CliError(
      "no-tls",
      "the cluster does not require TLS, and this node would be the first to replicate over the network",
      `Run "pg_replica secure" there, and add this node with a join token. To join without TLS, add ${declineOption}.`,
    );
  }
  const warning = 'warning: the cluster does not require TLS for replication; run "pg_replica secure" to change that';
  return { kind: "plain", warning };
}

/** The connection string with which a new standby cluster follows its upstream. */
export function upstreamWithTls(dsn: string, flags: TlsFlags): string {
  return declinesTls(flags) ? dsn : withRemoteTls(dsn);
}

export interface ServerTls {
  readonly settings: Readonly<Record<string, string>>;
  /** The files to create in the data directory, by name. */
  readonly files: Readonly<Record<string, string>>;
}

/**
 * Plans what a server needs to offer TLS, and what the other nodes need to accept its certificate.
 * @param present the server's settings, apart from --set
 * @throws CliError
 */
export async function planServerTls(flags: NodeFlags, present: Values): Promise<ServerTls> {
  const { pgdata, set, tlsDsn } = flags;
  if (tlsDsn === undefined) return { settings: {}, files: {} };
  const { settings, files } = await planCertificate(flags, present);
  const values = new Map([...present, ...Object.entries({ ...set, ...settings })]);
  const certificate = values.get("ssl_cert_file") ?? defaultTlsFiles.ssl_cert_file;
  const isPlaceholder = certificate in files || (await isPlaceholderFile(resolve(pgdata, certificate)));
  if (!isPlaceholder || "pg_replica.advertise_dsn" in set) return { settings, files };
  const dsn = withDefault(tlsDsn, "sslrootcert", noRootCertificate);
  return { settings: { ...settings, "pg_replica.advertise_dsn": dsn }, files };
}

/**
 * The placeholder has PostgreSQL's default file names, so that a certificate which the operator installs later takes its place.
 * In the data directory, it also reaches every clone and backup that needs it.
 */
async function planCertificate({ pgdata, set }: NodeFlags, present: Values): Promise<ServerTls> {
  const values = new Map([...present, ...Object.entries(set)]);
  const isOn = parseBoolean(values.get("ssl") ?? "") === true;
  const { ssl_cert_file: certFile, ssl_key_file: keyFile } = defaultTlsFiles;
  const hasDefaultNames = (values.get("ssl_cert_file") ?? certFile) === certFile;
  const areNamesFree = ![certFile, keyFile].some((name) => existsSync(join(pgdata, name)));
  const isOperators = (isOn || "ssl_cert_file" in set) && !(hasDefaultNames && areNamesFree);
  if (isOperators) return { settings: isOn ? {} : { ssl: "on" }, files: {} };
  values.set("ssl", "on");
  if ((await checkServerTls({ pgdata }, values)).length === 0) return { settings: { ssl: "on" }, files: {} };

  const prefix = areNamesFree ? "" : "pg_replica.";
  const names = { ssl_cert_file: prefix + certFile, ssl_key_file: prefix + keyFile };
  // These had no effect so far, and a missing file would keep the server from starting.
  const unused = isOn ? {} : { ssl_ca_file: "", ssl_crl_file: "", ssl_dh_params_file: "" };
  const defaults: Readonly<Record<string, string>> = defaultTlsFiles;
  const changes = Object.entries({ ...names, ...unused }).filter(
    ([name, value]) => !(name in set) && (values.get(name) ?? defaults[name]) !== value,
  );
  const { cert, key } = await createPlaceholder().catch((error: unknown) => {
    const hint = `To create the node without TLS, add ${declineOption}.`;
    throw new CliError("no-tls", `could not create a certificate for the server: ${describeError(error)}`, hint);
  });
  return {
    settings: { ssl: "on", ...Object.fromEntries(changes) },
    files: { [names.ssl_key_file]: key, [names.ssl_cert_file]: cert },
  };
}

export function writeTlsFiles(pgdata: string, { files }: ServerTls): void {
  for (const [name, text] of Object.entries(files)) replaceFileDurably(join(pgdata, name), text);
}

/** Turns TLS on in a clone, whose configuration is otherwise complete. */
export async function enableTlsInClone(flags: NodeFlags): Promise<void> {
  const { pgdata, tlsDsn } = flags;
  if (tlsDsn === undefined) return;
  const { values } = await readStartSettings({ pgdata, configFile: join(pgdata, "postgresql.conf") });
  const tls = await planServerTls(flags, values);
  writeTlsFiles(pgdata, tls);
  writeNodeConfiguration(pgdata, tls.settings);
}

/** Runs an adoption with the options that give the server TLS, so that its plan shows and checks them. */
export async function adoptWithTls<T extends NodeFlags>(
  given: T,
  wantsTls: boolean,
  adopt: (flags: T) => Promise<boolean>,
): Promise<boolean> {
  const { pgdata, configFile = join(pgdata, "postgresql.conf") } = given;
  const { values } = await readStartSettings({ pgdata, configFile });
  const flags = wantsTls ? withTlsDsn(given, Number(values.get("port") ?? given.port)) : given;
  const tls = await planServerTls(flags, values);
  const isAdopted = await adopt({ ...flags, set: { ...flags.set, ...tls.settings } });
  if (isAdopted) writeTlsFiles(pgdata, tls);
  return isAdopted;
}
