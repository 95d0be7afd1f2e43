/** `pg_replica config check`: the readiness checks of one node, plus advice on its settings. The server need not be running. */

import { existsSync, statSync } from "node:fs";
import { isAbsolute, join, resolve } from "node:path";
import { describeError } from "../../control/errors.js";
import { bySeverity, type Finding as ReadinessFinding } from "../../control/values/findings.js";
import { LocalChecks } from "../../postgres/checks/local-checks.js";
import { parseConninfo } from "../../postgres/client/conninfo.js";
import { checkedSettings, checkServerSettings, lastConfigFile, readSetting } from "../../postgres/config/settings.js";
import { type Installation, parseBoolean, parseInteger, parseList } from "../../postgres/config/start-settings.js";
import { ToolError } from "../../postgres/server/tools.js";
import { readBytesSync } from "../../storage/limited-read.js";
import { certificateEndMs, describeExpiry } from "../../transport/credentials.js";
import { parseSecretFile, parseTokenFile } from "../../transport/secret-text.js";
import { type AgentClient, findAgent, readView } from "../client/agent-client.js";
import { CliError, exitCodes, hintOf } from "../errors.js";
import { findNodeBindir } from "../node/bindir.js";
import { isLoopback, nodeId, type Peer, parsePeers } from "../node/peers.js";
import { formatted, parseFormat, prettyTable, type Rows } from "../output/formats.js";
import type { Terminal } from "../output/terminal.js";
import { freshFindings } from "./doctor.js";

export interface Finding {
  readonly level: "error" | "warning";
  readonly setting: string;
  readonly problem: string;
  readonly fix: string;
}

/** A file that a setting names, as it is on disk. */
export interface FileFact {
  readonly setting: string;
  readonly path: string;
  /** Null if the file is missing or unreadable. */
  readonly mode: number | null;
  readonly ownedByServer: boolean;
  /** A file owned by root may be group-readable, like the server's own key. */
  readonly ownedByRoot?: boolean;
  /** Why the contents are not a usable secret or token. */
  readonly invalid?: { readonly message: string; readonly hint: string };
  /** Expiry time, if the file is a certificate. */
  readonly endMs?: number;
}

export interface ConfigFacts {
  readonly nowMs: number;
  readonly pgdata: string;
  /** Values from postgresql.conf and its includes; "" if not set. */
  readonly settings: Readonly<Record<string, string>>;
  readonly files: readonly FileFact[];
}

const ownSettings = [
  "pg_replica.node_id",
  "pg_replica.peers",
  "pg_replica.raft_port",
  "pg_replica.bootstrap",
  "pg_replica.advertise_dsn",
  "pg_replica.secret_file",
  "pg_replica.http_token_file",
  "pg_replica.tls_cert_file",
  "pg_replica.tls_key_file",
  "pg_replica.tls_ca_file",
  "pg_replica.http_tls_cert_file",
  "pg_replica.http_tls_key_file",
  "pg_replica.http_tls_ca_file",
  "pg_replica.synchronous",
  "pg_replica.wal_space_reserve",
];
const otherSettings = [
  "port",
  "unix_socket_directories",
  "max_slot_wal_keep_size",
  "restart_after_crash",
  "fsync",
  "full_page_writes",
  "default_transaction_read_only",
  "recovery_end_command",
];
const secretSettings = [
  "pg_replica.secret_file",
  "pg_replica.http_token_file",
  "pg_replica.tls_key_file",
  "pg_replica.http_tls_key_file",
];
const publicFileSettings = [
  "pg_replica.tls_cert_file",
  "pg_replica.tls_ca_file",
  "pg_replica.http_tls_cert_file",
  "pg_replica.http_tls_ca_file",
];

export interface ConfigFlags {
  readonly pgdata: string;
  readonly bindir?: string;
  readonly configFile?: string;
  readonly format?: string;
}

/** @throws CliError when there are errors */
export async function runConfigCheck(flags: ConfigFlags, terminal: Terminal): Promise<void> {
  const format = parseFormat(flags.format ?? "pretty");
  const findings = await collectFindings(findInstallation(flags), terminal);
  const rows = findings.map((finding) => ({ ...finding }));
  const keys = columns.map(({ key }) => key);
  terminal.print(formatted(format, findings, [keys, rows], () => pretty(findings, { columns, rows }, terminal)));
  const errors = findings.filter(({ level }) => level === "error").length;
  if (errors > 0) throw new CliError("bad-config", `${errors} of the settings must be changed`, "");
}

const columns = [
  { key: "level", title: "Level" },
  { key: "setting", title: "Setting" },
  { key: "problem", title: "Problem" },
  { key: "fix", title: "What to do" },
];

function pretty(findings: readonly Finding[], table: Rows, terminal: Terminal): string {
  if (findings.length === 0) return "no problems found";
  const { red, yellow } = terminal.colors;
  return prettyTable("", table, (row, text) => (findings[row]?.level === "error" ? red : yellow)(text));
}

function findInstallation(flags: ConfigFlags): Installation {
  const pgdata = resolve(flags.pgdata);
  if (!existsSync(pgdata))
    throw new CliError("no-pgdata", `directory "${pgdata}" does not exist`, "Check -D and PGDATA.");
  const configFile = resolve(flags.configFile ?? configFileInUse(pgdata));
  return { pgdata, bindir: findNodeBindir(pgdata, flags.bindir), configFile };
}

function configFileInUse(pgdata: string): string {
  return resolve(lastConfigFile(pgdata) ?? join(pgdata, "postgresql.conf"));
}

async function collectFindings(installation: Installation, terminal: Terminal): Promise<Finding[]> {
  const offline = (await new LocalChecks(installation, null).run(true)).findings;
  const { pgdata, configFile } = installation;
  const online = configFile === configFileInUse(pgdata) ? await askAgent(pgdata) : null;
  if (online === null)
    terminal.note("pg_hba.conf entries, values of extension settings and logins are checked only by a running node");
  // PostgreSQL reports no setting from a configuration that it rejects.
  const isRejected = offline.some(({ check, level }) => check === "configuration" && level === "error");
  const advice = isRejected ? [] : checkConfig(await readFacts(installation));
  const readiness = (online ?? offline).flatMap(({ check, level, subject, problem, fix }): Finding[] => {
    if (level !== "unknown")
      return [{ level, setting: check === "login" ? "pg_replica.advertise_dsn" : subject, problem, fix }];
    terminal.note(`${check}: ${problem}`);
    return [];
  });
  const isRepeated = ({ setting, level }: Finding) =>
    advice.some((other) => other.setting === setting && other.level === level);
  return [...advice, ...readiness.filter((finding) => !isRepeated(finding))].sort(bySeverity);
}

/** The agent has the server's user, environment and parsers, so its results are preferred. Null if it cannot check. */
async function askAgent(pgdata: string): Promise<readonly ReadinessFinding[] | null> {
  const agent = await findAgent({ pgdata }).catch(() => null);
  if (agent === null) return null;
  const findings = await freshFindings(agent);
  return findings.some(({ check }) => check === "node") ? null : [...findings, ...(await standbyDrift(agent))];
}

async function readFacts(options: Installation): Promise<ConfigFacts> {
  const { pgdata } = options;
  const settings: Record<string, string> = {};
  // postgres -C cannot report data_checksums while the server is running.
  const names = [...checkedSettings.filter((name) => name !== "data_checksums"), ...ownSettings, ...otherSettings];
  for (const name of names) {
    settings[name] = await readSetting({ ...options, name }).catch((error: unknown) => {
      // A parameter of a library that is not loaded is recognized only if it is set.
      if (error instanceof ToolError && /unrecognized configuration parameter/.test(error.message)) return "";
      throw new CliError("unreadable", describeError(error), "Check -D and postgresql.conf.", exitCodes.refused);
    });
  }
  const owner = statSync(pgdata).uid;
  const named = [...secretSettings, ...publicFileSettings]
    .map((setting) => [setting, settings[setting] ?? ""] as const)
    .concat([["pg_replica.advertise_dsn passfile", passfileOf(settings["pg_replica.advertise_dsn"] ?? "")]]);
  const files = named
    .filter(([, file]) => file !== "")
    .map(([setting, file]) => fileFact(setting, file, pgdata, owner));
  return { nowMs: Date.now(), pgdata, settings, files };
}

function passfileOf(dsn: string): string {
  try {
    return parseConninfo(dsn).get("passfile") ?? "";
  } catch {
    // checkAdvertised reports the error.
    return "";
  }
}

function fileFact(setting: string, file: string, pgdata: string, owner: number): FileFact {
  const path = isAbsolute(file) ? file : join(pgdata, file);
  try {
    const { mode, uid } = statSync(path);
    const content = readBytesSync(path);
    const ownedByRoot = uid === 0;
    const owned = { ownedByServer: uid === owner || ownedByRoot, ownedByRoot };
    const end = setting.endsWith("cert_file") ? { endMs: certificateEndMs(content.toString()) } : {};
    return { setting, path, mode: mode & 0o777, ...owned, ...validateSecret(setting, path, content), ...end };
  } catch {
    return { setting, path, mode: null, ownedByServer: false };
  }
}

function validateSecret(setting: string, path: string, content: Buffer): Pick<FileFact, "invalid"> {
  try {
    if (setting === "pg_replica.secret_file") parseSecretFile(content, path);
    if (setting === "pg_replica.http_token_file") parseTokenFile(content, path);
    return {};
  } catch (error) {
    return { invalid: { message: describeError(error), hint: hintOf(error) } };
  }
}

/** The extension forces the first two on, and a standby outside the cluster may have any name. */
const harmless: ReadonlySet<string> = new Set(["wal_log_hints", "hot_standby", "synchronous_standby_names"]);

export function checkConfig(facts: ConfigFacts): Finding[] {
  const { settings } = facts;
  const complaints = checkServerSettings(settings).filter(
    ({ name }) => name !== "listen_addresses" || hasRemotePeers(settings),
  );
  const server = complaints.map(
    ({ name, value, wanted, why }): Finding => ({
      level: harmless.has(name) ? "warning" : "error",
      setting: name,
      problem: `it is ${value === "" ? "not set" : `"${value}"`}: ${why}`,
      fix: `${name} = '${wanted}'`,
    }),
  );
  return [
    ...server,
    ...checkIdentity(settings),
    ...checkAdvertised(settings),
    ...checkTls(settings),
    ...facts.files.flatMap((file) => checkFile(file, facts.nowMs)),
    ...checkRest(facts),
  ].sort(bySeverity);
}

function checkIdentity(settings: ConfigFacts["settings"]): Finding[] {
  const found: Finding[] = [];
  const name = settings["pg_replica.node_id"] ?? "";
  const complain = (level: Finding["level"], setting: string, problem: string, fix: string) =>
    found.push({ level, setting, problem, fix });
  try {
    nodeId(name);
  } catch (error) {
    complain(
      "error",
      "pg_replica.node_id",
      name === "" ? "it is not set" : describeError(error),
      "pg_replica.node_id = 'db1', different on each node",
    );
  }
  const peers = peersOf(settings["pg_replica.peers"] ?? "", complain);
  // The remaining checks need a valid node name.
  if (peers === null || found.length > 0) return found;
  const own = peers.find((peer) => peer.name === name);
  const raftPort = settings["pg_replica.raft_port"] || "7400";
  if (own !== undefined && own.port !== parseInteger(raftPort)) {
    complain(
      "error",
      "pg_replica.peers",
      `it lists ${name} on port ${own.port}, but pg_replica.raft_port is ${raftPort}`,
      "Make them the same.",
    );
  }
  const count = new Set([...peers.map((peer) => peer.name), name]).size;
  if (count === 1) {
    if (parseBoolean(settings["pg_replica.bootstrap"] ?? "") !== true) {
      complain(
        "error",
        "pg_replica.peers",
        "it names no other node, and this node is not allowed to bootstrap a cluster",
        "pg_replica.peers = 'a=10.0.0.1:7400,b=10.0.0.2:7400,c=10.0.0.3:7400'",
      );
    } else complain("warning", "pg_replica.peers", "a single-node cluster cannot fail over", "Join two more nodes.");
  } else if (count % 2 === 0) {
    complain(
      "warning",
      "pg_replica.peers",
      `${count} nodes tolerate only as many failures (${count / 2 - 1}) as ${count - 1} would`,
      "Use an odd number of nodes.",
    );
  }
  return found;
}

function peersOf(
  text: string,
  complain: (level: "error", setting: string, problem: string, fix: string) => void,
): Peer[] | null {
  try {
    return parsePeers(text);
  } catch (error) {
    complain("error", "pg_replica.peers", describeError(error), "name=host:port,name=host:port");
    return null;
  }
}

/** Loopback addresses are fine if all nodes run on one host. */
function hasRemotePeers(settings: ConfigFacts["settings"]): boolean {
  const hosts = (settings["pg_replica.peers"] ?? "").split(",").map((peer) => peer.split("=")[1]?.trim() ?? "");
  return hosts.some((host) => host !== "" && !isLoopback(host));
}

function checkAdvertised(settings: ConfigFacts["settings"]): Finding[] {
  const setting = "pg_replica.advertise_dsn";
  const dsn = settings[setting] ?? "";
  const fix = "pg_replica.advertise_dsn = 'host=10.0.0.1 port=5432 user=postgres dbname=postgres passfile=/path'";
  if (dsn === "") {
    return [
      {
        level: "warning",
        setting,
        problem: "it is not set, so the host name is guessed and no user is specified",
        fix,
      },
    ];
  }
  let parameters: ReadonlyMap<string, string>;
  try {
    parameters = parseConninfo(dsn);
  } catch (error) {
    return [{ level: "error", setting, problem: describeError(error), fix }];
  }
  const found: Finding[] = [];
  const complain = (problem: string, what: string) => found.push({ level: "error", setting, problem, fix: what });
  if (parameters.has("password"))
    complain("it contains a password, which is not passed to the other nodes", "Use passfile=FILE.");
  const host = parameters.get("host") ?? "";
  if (isLoopback(host) && hasRemotePeers(settings))
    complain(`the other nodes cannot reach this server at ${host}`, fix);
  const port = settings.port || "5432";
  if ((parameters.get("port") ?? "5432") !== port)
    complain(
      `it specifies port ${parameters.get("port") ?? "5432"}, but the server listens on ${port}`,
      `port=${port}`,
    );
  return found;
}

function checkTls(settings: ConfigFacts["settings"]): Finding[] {
  const names = ["pg_replica.tls_cert_file", "pg_replica.tls_key_file", "pg_replica.tls_ca_file"];
  const missing = names.filter((name) => (settings[name] ?? "") === "");
  if (missing.length === 1 || missing.length === 2) {
    return [
      {
        level: "error",
        setting: missing[0] ?? "",
        problem: "TLS requires a certificate, a key and a CA certificate",
        fix: `Set ${missing.join(" and ")} too, or none.`,
      },
    ];
  }
  if (missing.length === 3 && (settings["pg_replica.secret_file"] ?? "") === "") {
    return [
      {
        level: "warning",
        setting: "pg_replica.secret_file",
        problem: "anyone who can reach raft_port can join this cluster",
        fix: "openssl rand -hex 32 > FILE; the same file on all nodes",
      },
    ];
  }
  return [];
}

function checkFile(file: FileFact, nowMs: number): Finding[] {
  const { setting, path, mode, ownedByServer, ownedByRoot, invalid, endMs } = file;
  const error = (problem: string, fix: string): Finding[] => [{ level: "error", setting, problem, fix }];
  if (mode === null) return error(`${path} does not exist or is not readable`, "Correct the path.");
  if (endMs !== undefined) return checkExpiry(setting, path, endMs, nowMs);
  if (/cert_file|ca_file/.test(setting)) return [];
  if (!ownedByServer)
    return error(
      `${path} is not owned by the owner of the data directory`,
      `Make the server's user the owner of ${path}.`,
    );
  // libpq ignores a group-readable password file.
  const allowed = ownedByRoot === true && !setting.endsWith("passfile") ? 0o640 : 0o600;
  if ((mode & 0o777 & ~allowed) !== 0)
    return error(`${path} has mode ${mode.toString(8)}: others can read it`, `chmod 600 ${path}`);
  return invalid === undefined ? [] : error(invalid.message, invalid.hint);
}

function checkExpiry(setting: string, path: string, endMs: number, nowMs: number): Finding[] {
  const text = describeExpiry(endMs, nowMs);
  if (text === null) return [];
  const level = endMs <= nowMs ? "error" : "warning";
  return [{ level, setting, problem: `${path} ${text}`, fix: "Replace it and its key, and reload." }];
}

function checkRest({ pgdata, settings }: ConfigFacts): Finding[] {
  const found: Finding[] = [];
  const [first = ""] = parseList(settings.unix_socket_directories ?? "");
  if (first === "" || `${resolve(first)}/`.startsWith(`${pgdata}/`)) {
    found.push({
      level: "error",
      setting: "unix_socket_directories",
      problem:
        first === ""
          ? "the agent needs a Unix socket"
          : "a socket in the data directory makes rewinds of other nodes fail",
      fix: "unix_socket_directories = '/var/run/postgresql'",
    });
  }
  const isWalLetGo = !/^0+\D*$/.test(settings["pg_replica.wal_space_reserve"] ?? "");
  if (!isWalLetGo && ["", "-1"].includes(settings.max_slot_wal_keep_size ?? "")) {
    found.push({
      level: "warning",
      setting: "max_slot_wal_keep_size",
      problem: "there is no limit: a standby that stays down can fill this node's disk with WAL",
      fix: "max_slot_wal_keep_size = '50GB', or as much as the disk can spare",
    });
  }
  if (settings.fsync === "off") {
    found.push({
      level: "warning",
      setting: "fsync",
      problem: "a power failure can corrupt the data and lose commits that this node has acknowledged to its primary",
      fix: "fsync = on",
    });
  }
  if (settings.full_page_writes === "off") {
    found.push({
      level: "warning",
      setting: "full_page_writes",
      problem: "pg_rewind cannot use this node as its source, so nodes that rejoin from it need a full copy",
      fix: "full_page_writes = on",
    });
  }
  if (settings.default_transaction_read_only === "on") {
    found.push({
      level: "warning",
      setting: "default_transaction_read_only",
      problem:
        "when this node is the primary, clients cannot write, and target_session_attrs=read-write finds no server",
      fix: "default_transaction_read_only = off: a standby is read-only anyway",
    });
  }
  if ((settings.recovery_end_command ?? "") !== "") {
    found.push({
      level: "warning",
      setting: "recovery_end_command",
      problem: "promotion waits for this command, so there is no primary if it hangs on every node",
      fix: "Remove it and use pg_replica.on_role_change.",
    });
  }
  return found;
}

/** Standbys compare themselves with the primary, so the primary has to ask them. */
async function standbyDrift(agent: AgentClient): Promise<ReadinessFinding[]> {
  const view = await readView(agent);
  if (view.primary !== view.self.name) return [];
  const driftOn = async (node: string) =>
    (await freshFindings(agent, node))
      .filter(({ check }) => check === "drift")
      .map((finding) => ({ ...finding, blocks: [], problem: `on node "${node}", ${finding.problem}` }));
  return (
    await Promise.all(view.members.filter(({ role }) => role === "standby").map(({ name }) => driftOn(name)))
  ).flat();
}
