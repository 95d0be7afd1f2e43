/** The state of a node on this machine, from its files and processes. It needs no agent, and all advice about the node starts here. */

import { existsSync, lstatSync } from "node:fs";
import { statfs } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import { findCopy, findLostAddress } from "../../agent/adapters/location.js";
import { findMove, type Place } from "../../agent/adapters/provisioning/place.js";
import { describeRemoval, readmissionHint } from "../../control/diagnosis/exclusion.js";
import { freeSpaceHint } from "../../control/server/volumes/findings.js";
import { activeConfigFile } from "../../postgres/config/active-file.js";
import { lastConfigFile } from "../../postgres/config/settings.js";
import { parseInteger, readStartSettings } from "../../postgres/config/start-settings.js";
import { isServerRunning } from "../../postgres/server/postmaster.js";
import { usableBytes } from "../../postgres/volumes/wal-volume.js";
import { readFileIfThere } from "../../storage/durable-file.js";
import { isLocked, readSuperseded } from "../../storage/index.js";
import { isNotedAsRemoved } from "../../storage/removal.js";
import { findAgent, type TargetOptions } from "../client/agent-client.js";
import { CliError, describeError } from "../errors.js";
import { parsePeers } from "../node/peers.js";
import { asOwnerOf } from "../privileges/root.js";
import { debianClusters, debianFile } from "./debian.js";
import { serverAccount } from "./host.js";
import { nodeEnvironmentFile, parseEnvironment, recordFile, witnessEnvironmentFile } from "./layout.js";
import { type Service, serviceFor } from "./service.js";

export interface LocalNode extends Place {
  readonly isWitness: boolean;
  /** The state directory, for a witness. */
  readonly pgdata: string;
  readonly stateDir: string;
  readonly configFile: string;
  readonly httpPort: number;
  /** Those of the next start. A witness's variables appear under the names of the settings. */
  readonly settings: ReadonlyMap<string, string>;
  /** Null unless `setup` created the node. */
  readonly service: Service | null;
}

export interface Condition {
  readonly kind: "removed" | "copied" | "empty" | "displaced" | "moved" | "full" | "stopped" | "starting";
  readonly problem: string;
  readonly fix: string;
}

/** Starting the service clones the primary only if the saved node is left and the directory can be created. It otherwise fails for ever. */
export const emptyHint =
  'Mount its volume. If the data is lost, run "pg_replica setup --join" with a new token from another node.';

/** Returns the data directory of the local node that the options identify, or null if there is none. */
export async function findDataDirectory({ pgdata, socket, host }: TargetOptions): Promise<string | null> {
  if (pgdata) return resolve(pgdata);
  const agent = host === undefined ? await findAgent({ socket }).catch(() => null) : null;
  if (agent === null) return null;
  // Line 2 of the lock file of the server's socket names the directory. In /tmp, another user could have written it.
  const file = agent.where.replace(/\.s\.pg_replica(\.\d+)$/, ".s.PGSQL$1.lock");
  const found = lstatSync(file, { throwIfNoEntry: false });
  if (!found?.isFile() || found.uid !== (process.geteuid?.() || serverAccount().uid)) return null;
  return readFileIfThere(file)?.split("\n")[1] || null;
}

export async function readLocalNode(pgdata: string): Promise<LocalNode> {
  const [server, witness] = [readEnvironment(nodeEnvironmentFile), readEnvironment(witnessEnvironmentFile)];
  const isWitness = witness.PG_REPLICA_STATE_DIR === pgdata;
  const isSetUp = (isWitness || server.PGDATA === pgdata) && existsSync(recordFile);
  const named = isSetUp ? server.CONFIG_OPTION?.replace(/^--config-file=/, "") : lastConfigFile(pgdata);
  const configFile = activeConfigFile(named || join(pgdata, "postgresql.conf"));
  const settings = isWitness
    ? new Map(Object.entries(witness).map(([name, value]) => [settingOf(name), value]))
    : (await asOwnerOf(pgdata, () => readStartSettings({ pgdata, configFile }))).values;
  const own = (name: string) => settings.get(`pg_replica.${name}`);
  return {
    isWitness,
    pgdata,
    configFile,
    settings,
    stateDir: resolve(pgdata, own("state_dir") || "pg_replica"),
    nodeId: own("node_id") ?? "",
    peers: readPeers(own("peers") ?? ""),
    advertiseDsn: own("advertise_dsn") ?? "",
    port: parseInteger(settings.get("port") ?? "5432"),
    raftPort: parseInteger(own("raft_port") ?? "7400"),
    httpPort: parseInteger(own("http_port") ?? "8008"),
    service: isSetUp
      ? serviceFor({ role: isWitness ? "witness" : "standby", pgdata, bindir: server.PGBIN ?? "" })
      : null,
  };
}

export function readEnvironment(file: string): Record<string, string> {
  return parseEnvironment(readFileIfThere(file) ?? "");
}

function readPeers(text: string): LocalNode["peers"] {
  try {
    return parsePeers(text);
  } catch (error) {
    throw new CliError("bad-peers", `pg_replica.peers: ${describeError(error)}`, "Correct this node's setting.");
  }
}

function settingOf(variable: string): string {
  return variable.toLowerCase().replace("pg_replica_", "pg_replica.");
}

export async function isRunning({ isWitness, pgdata, stateDir }: LocalNode): Promise<boolean> {
  return isWitness ? isLocked(stateDir) : isServerRunning(pgdata);
}

/** Returns the first thing that keeps the node from working, or null if this machine shows none. */
export async function conditionOf(node: LocalNode): Promise<Condition | null> {
  const { nodeId, pgdata, stateDir, service, isWitness } = node;
  if (isNotedAsRemoved(stateDir)) return { kind: "removed", problem: describeRemoval(nodeId), fix: readmissionHint };
  const copy = await findCopy(node).catch(() => null);
  if (copy !== null) return { kind: "copied", problem: copy.problem, fix: copy.fix };
  if (service === null) return null;
  if ((await readSuperseded(stateDir)) !== null)
    return { kind: "removed", problem: `the cluster has gone on without node "${nodeId}"`, fix: readmissionHint };
  const isActive = service.isActive();
  if (!isWitness && ![stateDir, join(pgdata, "PG_VERSION")].some(existsSync)) {
    const problem = `the data directory "${pgdata}" is empty or missing`;
    const retrying = `The service keeps trying to start; see "${service.logCommand}". Unless that shows it waiting to clone the primary, run "${service.stopCommand}".`;
    return { kind: "empty", problem, fix: isActive ? `${retrying} ${emptyHint}` : emptyHint };
  }
  const displacement = await findDisplacement(node);
  if (displacement !== null) return displacement;
  const move = await findMove(node, (await findLostAddress(node).catch(() => null))?.successor);
  if (move !== null) return { kind: "moved", problem: move.problem, fix: move.fix };
  if (await isRunning(node)) return null;
  const full = await findFullVolume(node);
  if (full !== null) return full;
  if (isActive) {
    const problem = "the node's service is running, but is still preparing the node or failing to start it";
    return { kind: "starting", problem, fix: `See "${service.logCommand}".` };
  }
  const fix = `Start it with "${service.startCommand}", or ask another node with --host HOST.`;
  return { kind: "stopped", problem: `node "${nodeId}" is stopped`, fix };
}

/** A server needs room for a WAL segment, and a witness for its Raft log. */
async function findFullVolume({ isWitness, pgdata, stateDir }: LocalNode): Promise<Condition | null> {
  const leastBytes = isWitness ? 2 ** 20 : 16 * 2 ** 20;
  for (const directory of [pgdata, join(pgdata, "pg_wal"), stateDir]) {
    if ((await statfs(directory).then(usableBytes, () => leastBytes)) >= leastBytes) continue;
    return { kind: "full", problem: `the volume of "${directory}" is full`, fix: freeSpaceHint };
  }
  return null;
}

/** Installing PostgreSQL's package again creates a cluster on the first free port. */
export async function findDisplacement(node: LocalNode): Promise<Condition | null> {
  if (node.isWitness || (await isRunning(node))) return null;
  const other = debianClusters().find(
    (cluster) => cluster.isRunning && cluster.port === node.port && cluster.pgdata !== node.pgdata,
  );
  if (other === undefined) return null;
  return {
    kind: "displaced",
    problem: `Debian cluster ${other.id} has taken port ${node.port} of node "${node.nodeId}"`,
    fix: `Stop it with "pg_ctlcluster ${other.id.replace("/", " ")} stop", change its port in ${debianFile(other.id, "postgresql.conf")}, and run "pg_replica setup".`,
  };
}

export function describeCondition({ problem, fix }: Condition): string {
  return `${problem.charAt(0).toUpperCase()}${problem.slice(1)}. ${fix}`;
}

/** Errors that any condition can explain, and errors that only a removal can. */
const withoutAgent = ["not-running", "no-agent", "no-pgdata"];
const withoutCluster = ["no-leader", "no-primary", "timeout", "lost"];

/** Replaces the general hint of a command's error if the state of its local node explains it. */
export async function withLocalAdvice(error: CliError, { pgdata, socket }: TargetOptions): Promise<CliError> {
  const { code, message, exitCode } = error;
  // A witness has its socket in its state directory.
  const directory = socket === undefined ? pgdata : dirname(socket);
  if (!directory || ![...withoutAgent, ...withoutCluster].includes(code)) return error;
  const condition = await conditionOf(await readLocalNode(resolve(directory)));
  if (condition === null || (condition.kind !== "removed" && !withoutAgent.includes(code))) return error;
  return new CliError(code, message, describeCondition(condition), exitCode);
}
