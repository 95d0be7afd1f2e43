/** Runs the node: under systemd if its unit is installed, and otherwise as a background process. */

import { existsSync, mkdirSync, readdirSync, realpathSync } from "node:fs";
import { dirname, join } from "node:path";
import { credentialFiles } from "../../agent/adapters/provisioning/files.js";
import type { ClusterFacts } from "../../agent/requests/provisioning-messages.js";
import { isServerRunning } from "../../postgres/server/postmaster.js";
import { readFileIfThere, replaceFileDurably } from "../../storage/durable-file.js";
import { isLocked } from "../../storage/index.js";
import { configOption } from "../node/node-options.js";
import { ownProgram } from "../run.js";
import { superviseLauncher } from "../service/supervise.js";
import { queryProgram, runSystemCommand } from "./host.js";
import { formatEnvironment, logFile, nodeEnvironmentFile, type Plan, witnessEnvironmentFile } from "./layout.js";
import { peerList } from "./node-flags.js";
import { hasSystemd, processRunner, type Runner, unitRunner } from "./runner.js";
import { quoteUnitWord, unitText } from "./unit-text.js";

export interface Service extends Runner {
  /** True under systemd. */
  readonly isUnit: boolean;
  /** One line for the plan. */
  readonly summary: string;
  /** Tells the operator how the node runs. */
  readonly instructions: string;
  readonly logCommand: string;
  readonly startCommand: string;
  readonly stopCommand: string;
}

type Node = Pick<Plan, "role" | "pgdata" | "bindir">;

const pidFile = "/run/pg_replica.pid";

export function serviceFor(plan: Node): Service {
  if (!hasSystemd()) return backgroundProcess(plan, "systemd is not running");
  const unit = plan.role === "witness" ? "pg_replica-witness.service" : "pg_replica.service";
  const definition = queryProgram("systemctl", "cat", unit);
  if (definition === null) return backgroundProcess(plan, `${unit} is not installed`);
  const file = environmentFile(plan);
  return definition.includes(file) ? systemdUnit(unit, plan) : backgroundProcess(plan, `${unit} does not read ${file}`);
}

function systemdUnit(unit: string, { role, pgdata }: Node): Service {
  // The unit has no start timeout, so the caller does the waiting.
  const runner = unitRunner(unit, "--no-block");
  return {
    ...runner,
    isUnit: true,
    summary: `${unit}, started now and at boot`,
    instructions: `The node runs as ${unit} and starts at boot. For its log, run "journalctl -u ${unit}".`,
    logCommand: `journalctl -u ${unit}`,
    startCommand: `systemctl start ${unit}`,
    stopCommand: `systemctl stop ${unit}`,
    async start() {
      if (role !== "witness") requireMounts(pgdata);
      runSystemCommand("systemctl", "enable", unit);
      await runner.start();
    },
  };
}

function backgroundProcess(plan: Node, reason: string): Service {
  const command = plan.role === "witness" ? "witness" : "supervise";
  const stopCommand = `kill $(cat ${pidFile})`;
  const runner = processRunner({
    // The command takes its options from the environment file.
    command: [...(plan.role === "witness" ? [] : superviseLauncher(plan.bindir)), ...ownProgram(), command],
    pidFile,
    logFile,
    startsAsRoot: true,
    stopTimeoutMs: Number.POSITIVE_INFINITY,
  });
  return {
    ...runner,
    isUnit: false,
    summary: `"pg_replica ${command}" in the background, because ${reason}`,
    instructions: [
      `The node runs as "pg_replica ${command}" in the background, because ${reason}.`,
      `It logs to ${logFile}, and "${stopCommand}" stops it.`,
      `It will not start at boot unless your service manager runs "pg_replica ${command}".`,
    ].join("\n"),
    logCommand: `tail ${logFile}`,
    startCommand: "pg_replica setup",
    stopCommand,
    async start() {
      const runsElsewhere = plan.role === "witness" ? await isLocked(plan.pgdata) : isServerRunning(plan.pgdata);
      if (!runsElsewhere) await runner.start();
    },
  };
}

function environmentFile({ role }: Node): string {
  return role === "witness" ? witnessEnvironmentFile : nodeEnvironmentFile;
}

export function witnessVariables(plan: Plan, cluster: ClusterFacts): Record<string, string> {
  return {
    PG_REPLICA_STATE_DIR: plan.pgdata,
    PG_REPLICA_NODE_ID: plan.nodeId,
    ...(plan.site && { PG_REPLICA_SITE: plan.site }),
    PG_REPLICA_PEERS: peerList(plan, cluster),
    PG_REPLICA_RAFT_PORT: String(plan.raftPort),
    PG_REPLICA_HTTP_PORT: String(plan.httpPort),
    PG_REPLICA_SECRET_FILE: credentialFiles.secret,
    PG_REPLICA_TLS_CERT_FILE: credentialFiles.cert,
    PG_REPLICA_TLS_KEY_FILE: credentialFiles.key,
    PG_REPLICA_TLS_CA_FILE: credentialFiles.ca,
  };
}

export function writeEnvironmentFile(plan: Plan, cluster: ClusterFacts): void {
  const variables =
    plan.role === "witness"
      ? witnessVariables(plan, cluster)
      : {
          PGDATA: plan.pgdata,
          PGBIN: plan.bindir,
          CONFIG_OPTION: plan.configFile === undefined ? "" : configOption(plan.configFile),
        };
  replaceFileDurably(environmentFile(plan), formatEnvironment(variables), 0o644);
}

export const mountsFile = "/etc/systemd/system/pg_replica.service.d/mounts.conf";

/** Makes pg_replica.service wait for the node's volumes. A standby that starts without one may have to be cloned again. */
function requireMounts(pgdata: string): void {
  const text = mountsDropIn(pgdata);
  if (text === null || text === readFileIfThere(mountsFile)) return;
  mkdirSync(dirname(mountsFile), { recursive: true });
  replaceFileDurably(mountsFile, text, 0o644);
  runSystemCommand("systemctl", "daemon-reload");
}

/** Returns null while a directory is missing, because its volume must stay in the list. */
export function mountsDropIn(pgdata: string): string | null {
  const mounts = nodeMounts(pgdata);
  if (mounts === null) return null;
  return `# Written by pg_replica setup. Run it again after adding a tablespace.\n${unitText({ Unit: { RequiresMountsFor: mounts } })}`;
}

/** Returns the values for RequiresMountsFor, or null while a directory is missing. */
export function nodeMounts(pgdata: string): string[] | null {
  const links = join(pgdata, "pg_tblspc");
  if (!existsSync(links)) return null;
  const directories = [pgdata, join(pgdata, "pg_wal"), ...readdirSync(links).map((name) => join(links, name))];
  if (!directories.every(existsSync)) return null;
  // systemd does not follow links. The server's user chooses their targets, so a line break must not reach the unit.
  const paths = new Set([pgdata, ...directories.map((path) => realpathSync(path))]);
  return [...paths].filter((path) => !/\p{Cc}/u.test(path)).map(quoteUnitWord);
}
