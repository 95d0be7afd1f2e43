// Lasting faults in a server's settings, sessions, files and processes.

import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { waitUntil } from "../../../src/cli/client/wait-until.js";
import { waitFor } from "../../harness/wait.js";
import { ask, names } from "../../support/checks.js";
import { freeze, freezeServer } from "../../support/freeze.js";
import { rollOut } from "../file-edits.js";
import { isStopped, type ProcessType, waitForProcesses } from "../processes.js";
import { hasCode, Sessions, tooManyConnections } from "../sessions.js";
import { readerTable } from "./data.js";
import type { Hit, Lasting, LastingFault } from "./lasting.js";
import type { ServerFaultName } from "./plan.js";
import { pollMs } from "./views.js";

/** Twice the default of pg_replica.maximum_lag_on_failover. */
const backlogBytes = 2 * 1024 * 1024;
const rebootLeases = 10;

const archiveOutage = (clusterDirectory: string) => join(clusterDirectory, "archive-is-down");

/** An archive that stores nothing, and fails on demand. */
export function archiveSettings(clusterDirectory: string): Record<string, string> {
  return { archive_mode: "on", archive_command: `test ! -e ${archiveOutage(clusterDirectory)}` };
}

export const serverFaults: Record<ServerFaultName, LastingFault> = {
  none: async () => ({ description: "no fault" }),
  failoverPaused,
  archiveFails,
  replayBlocked,
  replayPaused,
  nofailover: (hit) => set(hit, "pg_replica.tags", "nofailover"),
  hookMissing: (hit) => set(hit, "pg_replica.pre_promote", join(hit.cluster.directory, "no-such-hook")),
  hookFails: (hit) => set(hit, "pg_replica.pre_promote", "false"),
  replicationLockout: async ({ node }) => ({
    description: `pg_hba.conf of ${node.name} rejects replication`,
    undo: rollOut([node], "pg_hba.conf", ["host replication all all reject"]),
  }),
  fullSenders,
  tablespaceMissing,
  fullDisk: async ({ node, lab }) => {
    const disk = lab.disks.get(node.name);
    if (disk === undefined) throw new Error(`node ${node.name} has no disk of its own to fill`);
    disk.fill();
    return { description: `the disk of ${node.name} is full`, undo: once(() => disk.free()) };
  },
  receiverFreezes: (hit) => freezeOne(hit, "walreceiver"),
  startupFreezes: (hit) => freezeOne(hit, "startup"),
  serverFreezes: async ({ node }) => {
    const postmaster = node.postmasterPid();
    return {
      description: `the server of ${node.name} is frozen, but not its agent`,
      stall: { node: node.name, isOver: () => node.postmasterPid() !== postmaster },
      undo: once(freezeServer(node)),
    };
  },
};

async function failoverPaused({ cluster, primary, operator }: Hit): Promise<Lasting> {
  await operator.query(primary, "SELECT pg_replica.pause()");
  const resume = () => Promise.any(names(cluster).map((name) => ask(cluster, name, "SELECT pg_replica.resume()")));
  return { description: "automatic failover is paused", undo: once(resume) };
}

async function archiveFails({ cluster, primary, operator }: Hit): Promise<Lasting> {
  const outage = archiveOutage(cluster.directory);
  const failures = async () =>
    (await operator.query<{ count: string }>(primary, "SELECT failed_count AS count FROM pg_stat_archiver"))[0]?.count;
  const before = await failures();
  writeFileSync(outage, "");
  await operator.query(primary, "SELECT pg_logical_emit_message(false, 'chaos', ''), pg_switch_wal()");
  await waitFor("archive_command to fail", async () => (await failures()) !== before);
  return { description: "archive_command fails", undo: () => rmSync(outage, { force: true }) };
}

async function replayBlocked(hit: Hit): Promise<Lasting> {
  const { cluster, primary, node, operator } = hit;
  const delay = await set(hit, "max_standby_streaming_delay", "-1");
  const reader = new Sessions(cluster, "chaos reader");
  await reader.open(node);
  await reader.query(node, `BEGIN; TABLE ${readerTable}`);
  await operator.query(primary, `BEGIN; LOCK TABLE ${readerTable}; COMMIT`);
  const waits = async () => (await operator.query(node, "SELECT FROM pg_locks WHERE NOT granted")).length > 0;
  await waitFor(`replay on ${node.name} to wait for the reader`, waits);
  return {
    description: `a reader blocks replay on ${node.name}`,
    undo: () => {
      reader.close();
      return delay.undo?.();
    },
  };
}

async function replayPaused({ cluster, node, operator }: Hit): Promise<Lasting> {
  await operator.query(node, "SELECT pg_wal_replay_pause()");
  return {
    description: `replay is paused on ${node.name}`,
    undo: async () => {
      // This fails if the server has been promoted or is restarting, and either ends the pause.
      await ask(cluster, node.name, "SELECT pg_wal_replay_resume()").catch(() => {});
    },
  };
}

/** As a few stuck backups would. */
async function fullSenders({ cluster, node }: Hit): Promise<Lasting> {
  const backups = new Sessions(cluster, "chaos backup");
  try {
    for (;;) await backups.open(node, { replication: "true" });
  } catch (error) {
    if (!hasCode(error, tooManyConnections)) throw error;
  }
  return { description: `all WAL senders of ${node.name} are in use`, undo: () => backups.close() };
}

async function tablespaceMissing({ node, lab, random, leaseMs }: Hit): Promise<Lasting> {
  const volume = lab.volumes.get(node.name);
  if (volume === undefined) throw new Error(`node ${node.name} has no volume to unmount`);
  const reboot = async (meanwhile: () => void) => {
    await node.killHost();
    meanwhile();
    node.startHost();
  };
  const reboots = random.chance(0.5);
  if (reboots) {
    await reboot(() => volume.unmount());
    // Doctor must not be asked while the node is merely starting. The node may also refuse to start.
    const isUp = async () => node.supervisorPid === null || (await node.view()).self.state === "streaming";
    await waitUntil(rebootLeases * leaseMs, pollMs, isUp);
  } else volume.unmount();
  return {
    description: `${node.name} ${reboots ? "reboots without" : "loses"} the volume of its tablespace`,
    undo: once(() => reboot(() => volume.mount())),
  };
}

async function freezeOne({ node, primary, operator, random }: Hit, type: ProcessType): Promise<Lasting> {
  const [pid] = (await waitForProcesses(node, type)) as [number];
  const thaw = freeze(pid);
  const hasBacklog = random.chance(0.5);
  if (hasBacklog) {
    await operator.query(primary, `SELECT pg_logical_emit_message(false, 'chaos', repeat('x', ${backlogBytes}))`);
  }
  return {
    description: `the ${type} process of ${node.name} is frozen${hasBacklog ? ", with a backlog" : ""}`,
    stall: { node: node.name, isOver: () => !isStopped(pid) },
    undo: once(thaw),
  };
}

async function set({ node, operator }: Hit, name: string, value: string): Promise<Lasting> {
  const line = `${name} = '${value}'`;
  const undo = rollOut([node], "postgresql.conf", [line]);
  const isLoaded = `SELECT WHERE current_setting('${name}') = '${value}'`;
  await waitFor(`${node.name} to load ${line}`, async () => (await operator.query(node, isLoaded)).length > 0);
  return { description: `${line} on ${node.name}`, undo };
}

/** Makes an action idempotent: once it has succeeded, further calls do nothing. */
function once(action: () => unknown): () => Promise<void> {
  let isDone = false;
  return async () => {
    if (!isDone) await action();
    isDone = true;
  };
}
