/** The rules for a node's settings. `config check` and the readiness checks behind `doctor` both apply them. */

import { resolve } from "node:path";
import { parseInheritedList } from "../../control/durability/inherited-list.js";
import { describeError } from "../../control/errors.js";
import { bySeverity, type Finding } from "../../control/values/findings.js";
import { parseDurationMs } from "../../control/values/quantity.js";
import { parseConninfo } from "../../postgres/client/conninfo.js";
import { checkServerSettings } from "../../postgres/config/settings.js";
import { parseBoolean, parseInteger, parseList } from "../../postgres/config/start-settings.js";
import { isLoopback, nameProblem, type Peer, parsePeers } from "../../transport/addresses.js";
import { describeExpiry } from "../../transport/credentials.js";
import type { ConfigFacts, FileFact } from "./setting-facts.js";

export interface SettingFinding {
  readonly level: "error" | "warning";
  readonly setting: string;
  readonly problem: string;
  readonly fix: string;
}

const rules: ReadonlyArray<(facts: ConfigFacts) => SettingFinding[]> = [
  checkReplication,
  checkInheritedList,
  checkIdentity,
  checkAdvertised,
  checkTls,
  ({ files, nowMs }) => files.flatMap((file) => checkFile(file, nowMs)),
  checkKeepalives,
  checkRest,
];

export function checkConfig(facts: ConfigFacts): SettingFinding[] {
  return rules.flatMap((rule) => rule(facts)).sort(bySeverity);
}

/** The rules assume valid values, and could quote a misplaced secret otherwise. */
export function isRejected(findings: readonly Finding[]): boolean {
  return findings.some(({ check, level }) => check === "configuration" && level === "error");
}

function checkReplication({ settings }: ConfigFacts): SettingFinding[] {
  // The extension forces two settings on, and PostgreSQL still accepts the former names of a wal_level.
  const wal_level = (settings.wal_level ?? "").replace(/^(archive|hot_standby)$/i, "replica");
  return checkServerSettings({ ...settings, wal_level, wal_log_hints: "on", hot_standby: "on" })
    .filter(({ name }) => name !== "listen_addresses" || hasRemotePeers(settings))
    .map(({ name, value, wanted, why }) => ({
      // A standby outside the cluster may have any name.
      level: name === "synchronous_standby_names" ? "warning" : "error",
      setting: name,
      problem: `it is ${value === "" ? "not set" : `"${value}"`}: ${why}`,
      fix: `${name} = '${wanted}'`,
    }));
}

function checkInheritedList({ settings, isMember }: ConfigFacts): SettingFinding[] {
  const list = parseInheritedList(settings.synchronous_standby_names ?? "");
  if (list === null || !isMember) return [];
  const standbys = list.acks === 1 ? "a standby" : `${list.acks} standbys, with quorum.acks = ${list.acks}`;
  return [
    {
      level: "warning",
      setting: "synchronous_standby_names",
      problem: `commits still wait for ${list.acks} of ${list.names} from before the adoption, so no failover is possible`,
      fix: `join ${standbys}; or, to commit without standbys, run "pg_replica config set pg_replica.synchronous=async"`,
    },
  ];
}

function checkIdentity({ settings, isMember }: ConfigFacts): SettingFinding[] {
  const found: SettingFinding[] = [];
  const name = settings["pg_replica.node_id"] ?? "";
  const complain = (level: SettingFinding["level"], setting: string, problem: string, fix: string) =>
    found.push({ level, setting, problem, fix });
  const badName = nameProblem(name);
  if (badName !== null) {
    complain(
      "error",
      "pg_replica.node_id",
      name === "" ? "it is not set" : `a ${badName}`,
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
  if (isMember) return found;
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
  const peers = peersOf(settings["pg_replica.peers"] ?? "", () => undefined) ?? [];
  return peers.some(({ host }) => !isLoopback(host));
}

function checkAdvertised({ settings }: ConfigFacts): SettingFinding[] {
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
  const found: SettingFinding[] = [];
  const complain = (problem: string, what: string) => found.push({ level: "error", setting, problem, fix: what });
  if (parameters.has("password"))
    complain("it contains a password, which is not passed to the other nodes", "Use passfile=FILE.");
  const host = parameters.get("host") ?? "";
  if (isLoopback(host) && hasRemotePeers(settings))
    complain(`the other nodes cannot reach this server at ${host}`, fix);
  const port = String(parseInteger(settings.port || "5432"));
  if ((parameters.get("port") ?? "5432") !== port)
    complain(
      `it specifies port ${parameters.get("port") ?? "5432"}, but the server listens on ${port}`,
      `port=${port}`,
    );
  return found;
}

function checkTls({ settings }: ConfigFacts): SettingFinding[] {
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

function checkFile(file: FileFact, nowMs: number): SettingFinding[] {
  const { setting, path, mode, ownedByServer, ownedByRoot, invalid, endMs } = file;
  const error = (problem: string, fix: string): SettingFinding[] => [{ level: "error", setting, problem, fix }];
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

function checkExpiry(setting: string, path: string, endMs: number, nowMs: number): SettingFinding[] {
  const text = describeExpiry(endMs, nowMs);
  if (text === null) return [];
  const level = endMs <= nowMs ? "error" : "warning";
  return [{ level, setting, problem: `${path} ${text}`, fix: "Replace it and its key, and reload." }];
}

/** The extension's defaults, and Linux's, which a setting of 0 selects. */
const keepalives = [
  { name: "tcp_keepalives_idle", own: 15, system: 7200 },
  { name: "tcp_keepalives_interval", own: 5, system: 75 },
  { name: "tcp_keepalives_count", own: 6, system: 9 },
] as const;
/** Leaves room for values that were chosen to outlast longer network outages. */
const longestKeepaliveSeconds = 300;

function checkKeepalives({ settings }: ConfigFacts): SettingFinding[] {
  const [idle = 0, interval = 0, count = 0] = keepalives.map(({ name, own, system }) => {
    const value = settings[name];
    return value === undefined ? own : parseInteger(value) || (parseDurationMs(value, "s") ?? 0) / 1000 || system;
  });
  const seconds = idle + interval * count;
  if (seconds <= longestKeepaliveSeconds) return [];
  return [
    {
      level: "warning",
      setting: keepalives.find(({ name }) => name in settings)?.name ?? "",
      problem: `a client whose host is lost keeps its session and its locks for about ${Math.round(seconds / 60)} minutes`,
      fix: `Run "pg_replica config set ${keepalives.map(({ name, own }) => `${name}=${own}`).join(" ")}".`,
    },
  ];
}

function checkRest({ pgdata, settings }: ConfigFacts): SettingFinding[] {
  const found: SettingFinding[] = [];
  const [first = ""] = parseList(settings.unix_socket_directories ?? "");
  const isAbstract = first.startsWith("@");
  if (!isAbstract && `${resolve(pgdata, first)}/`.startsWith(`${pgdata}/`)) {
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
  if (parseBoolean(settings.fsync ?? "on") === false) {
    found.push({
      level: "warning",
      setting: "fsync",
      problem: "a power failure can corrupt the data and lose commits that this node has acknowledged to its primary",
      fix: "fsync = on",
    });
  }
  if (parseBoolean(settings.full_page_writes ?? "on") === false) {
    found.push({
      level: "warning",
      setting: "full_page_writes",
      problem: "pg_rewind cannot use this node as its source, so nodes that rejoin from it need a re-clone",
      fix: "full_page_writes = on",
    });
  }
  if (parseBoolean(settings.default_transaction_read_only ?? "off")) {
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
