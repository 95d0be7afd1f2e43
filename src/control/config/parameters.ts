/** Which parameters the cluster configuration may set, and how pg_replica interprets some of them. */
import type { ConfigDocument } from "../state/config.js";

/** The agent or the extension sets these. */
const managed = [
  /^(primary_conninfo|primary_slot_name|promote_trigger_file|recovery_target.*|wal_retrieve_retry_interval)$/,
  /^(synchronous_standby_names|synchronized_standby_slots)$/,
  /^pg_replica\.(reload_generation|required_standbys|marker_key)$/,
];

/** A node needs these to start its agent and to reach the cluster, which could therefore not correct a mistake in them. */
const local = [
  /^(data_directory|(config|hba|ident|external_pid)_file|port|listen_addresses|unix_socket_directories)$/,
  /^pg_replica\.(enabled|node_id|peers|bootstrap|advertise_dsn|replication_user|state_dir|node_path)$/,
  /^pg_replica\.(listen_addresses|(raft|http)_port|secret_file|(http_)?tls_\w+)$/,
];

/** The extension forces these values. They are accepted because most Patroni configurations spell them out. */
const forced: ReadonlyMap<string, boolean> = new Map([
  ["hot_standby", true],
  ["restart_after_crash", false],
]);

const leaseParameter = "pg_replica.failover_timeout_ms";
export const modeParameter = "pg_replica.synchronous";
const ownWorkers = 3;

export function isReserved(name: string): boolean {
  return forced.has(name) || [...managed, ...local].some((pattern) => pattern.test(name));
}

/** Returns why a parameter cannot be set for the whole cluster or for one node, or null. `name` is in lower case. */
export function whyRefused(name: string, value: string, scope: "cluster" | "node"): string | null {
  if (!/^[a-z_]\w*(\.[a-z_]\w*)?$/.test(name) || name.length > 127) return "invalid parameter name";
  if (/^include(_if_exists|_dir)?$/.test(name)) return "include directives are not allowed";
  if (name === "synchronous_standby_names") return `pg_replica manages this parameter; set ${modeParameter} instead`;
  if (managed.some((pattern) => pattern.test(name))) return "pg_replica manages this parameter";
  if (local.some((pattern) => pattern.test(name))) return "this parameter must be set in each node's own files";
  if (forced.has(name) && parseBoolean(value) !== forced.get(name)) {
    return `pg_replica requires this parameter to be ${forced.get(name) ? "on" : "off"}`;
  }
  if (name === "wal_level" && value.toLowerCase() === "minimal") return 'replication requires "replica" or "logical"';
  if (name === "max_worker_processes" && Number(value) < ownWorkers) {
    return `pg_replica itself needs ${ownWorkers} worker processes`;
  }
  if (name === leaseParameter && parseMilliseconds(value) === undefined) return 'expected a time such as 3000 or "5s"';
  if (scope === "node") {
    return [leaseParameter, modeParameter].includes(name) ? "this parameter cannot differ between nodes" : null;
  }
  return /^pg_replica\.(tags|site)$/.test(name) ? "this parameter can be set only for a single node" : null;
}

/** The settings that the Raft state also holds. While the document declares one, the nodes' own values do not count. */
export function declaredSettings(document: ConfigDocument | undefined): {
  readonly leaseMs: number | undefined;
  readonly mode: "async" | "quorum" | undefined;
} {
  const parameters = document?.postgresql?.parameters;
  const mode = parameters?.[modeParameter]?.toLowerCase();
  return {
    leaseMs: parseMilliseconds(parameters?.[leaseParameter] ?? ""),
    mode: mode === "async" || mode === "quorum" ? mode : undefined,
  };
}

/** A leading zero is not accepted, because PostgreSQL would read the number as octal. */
function parseMilliseconds(text: string): number | undefined {
  const [, amount, unit] = /^\s*((?:0|[1-9]\d*)(?:\.\d+)?)\s*(ms|s|min)?\s*$/.exec(text) ?? [];
  if (amount === undefined) return undefined;
  return Math.round(Number(amount) * (unit === "min" ? 60_000 : unit === "s" ? 1000 : 1));
}

/** Accepts every spelling that PostgreSQL does, including unique prefixes. Returns null for anything else. */
export function parseBoolean(text: string): boolean | null {
  if (/^(t|tr|tru|true|y|ye|yes|on|1)$/i.test(text)) return true;
  return /^(f|fa|fal|fals|false|n|no|of|off|0)$/i.test(text) ? false : null;
}
