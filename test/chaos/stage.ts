// What a chaos run plays on: the cluster, and where there is a lab its network, small disks and clocks that jump.

import { execFileSync } from "node:child_process";
import { chmodSync, cpSync, mkdirSync } from "node:fs";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { Random } from "../../simulation/engine/random.js";
import type { DemoCluster, DemoHost, DemoNode } from "../../src/cli/demo/demo-cluster.js";
import { findBindir } from "../../src/cli/node/bindir.js";
import { serverMajor } from "../../src/cli/node/preconditions.js";
import { createCluster } from "../harness/cluster.js";
import { account, temporaryDirectory } from "../harness/installation.js";
import { ShiftedClocks, unshiftedNs } from "../lab/clock-shim.js";
import { type Disk, SmallDisk } from "../lab/disk.js";
import { isInLab } from "../lab/enter.js";
import { Network, outside } from "../lab/network.js";
import { PowerDisk } from "../lab/power-disk.js";
import { siteArguments } from "../lab/sites.js";
import { SlowDisk } from "../lab/slow-disk.js";
import { Tablespace } from "../lab/tablespace.js";
import { Volume } from "../lab/volume.js";
import { readyToArchive } from "../support/backups.js";
import { CrashSeries } from "./crash-series.js";
import { DatabaseChanges, tablespace as tablespaceName } from "./database-changes.js";
import { archiveSettings } from "./doctor/server-faults.js";
import { editAndReload, tenantRules } from "./file-edits.js";
import { Generations } from "./generations.js";
import { Mode } from "./mode.js";
import { type ChaosOptions, heavy } from "./options.js";
import { Rotations } from "./rotation.js";
import { Archive } from "./streams/archive.js";
import { Streams, streamSettings } from "./streams/streams.js";
import { UncommittedWork } from "./uncommitted.js";
import { Witness, witnessName } from "./witness.js";

/** A data node or the witness. */
export type Host = Pick<DemoNode, "name" | "logFile" | "startHost" | "killHost">;

export interface Lab {
  readonly network: Network;
  readonly disks: ReadonlyMap<string, Disk>;
  /** Null unless the load moves databases. */
  readonly tablespace: Tablespace | null;
  /** For a tablespace; empty without --doctor. */
  readonly volumes: ReadonlyMap<string, Volume>;
  readonly slowDisks: ReadonlyMap<string, SlowDisk>;
  readonly clocks: ReadonlyMap<string, ShiftedClocks>;
}

export interface Stage {
  readonly cluster: DemoCluster;
  /** Null without --witness. */
  readonly witness: Witness | null;
  /** The data nodes and the witness. */
  readonly hosts: readonly Host[];
  readonly mode: Mode;
  /** Null: all on the loopback address of this machine. */
  readonly lab: Lab | null;
  /** Null in the runs that have a load or an operation of their own. */
  readonly databases: DatabaseChanges | null;
  /** Null in the same runs. An open transaction would hold up the creation of a logical slot. */
  readonly uncommitted: UncommittedWork | null;
  /** Null without --streams. */
  readonly streams: Streams | null;
  /** Null without --crashes. */
  readonly crashSeries: CrashSeries | null;
  /** Null without --rotate. */
  readonly rotations: Rotations | null;
  /** Null without --restores or --upgrades. */
  readonly generations: Generations | null;
  readonly directory: string;
  /** Removes everything. */
  readonly destroy: () => Promise<void>;
  /** Stops everything and keeps the files. */
  readonly keep: () => Promise<void>;
}

/** Holds a cluster of some rounds, and is full within seconds of the last free byte. */
const smallDiskMb = 1500;
/** Room for the WAL that a server keeps with the default `max_wal_size`. */
const defaultWalMb = 1500;
const pollMs = 200;

export async function setStage(options: ChaosOptions): Promise<Stage> {
  const directory = temporaryDirectory();
  chmodSync(directory, 0o711);
  const lab = isInLab() ? await makeLab(directory, options) : null;
  const archive = options.streams || options.crashes > 0 ? new Archive(directory) : null;
  const rotations = options.rotates ? new Rotations(directory) : null;
  const major = await serverMajor(findBindir(options.bindir));
  const cluster = await createCluster({
    hasDefaultTls: true,
    directory: join(directory, "c"),
    bindir: options.bindir,
    names: options.names,
    // Polls and logins would otherwise take most of the CPU time. PostgreSQL 13's initdb would truncate a verifier.
    pause: pollMs,
    scramIterations: major > 13 ? 16 : undefined,
    ...(lab === null ? {} : { host: (name) => rotations?.withOwnFiles(name, hostOf(lab, name)) ?? hostOf(lab, name) }),
    moreArguments: (name) => [...(options.sites ? siteArguments(name) : []), ...(rotations?.nodeArguments(name) ?? [])],
    failoverTimeoutMs: options.leaseMs,
    keepsDefaults: options.keepsDefaults,
    settings: options.keepsDefaults ? {} : settingsOf(options, directory, archive, major),
  });
  await rotations?.createFiles(cluster);
  const outsideAddress = lab?.network.host(outside).address ?? "127.0.0.1";
  const streams = archive && options.streams ? new Streams(cluster, archive, outsideAddress, options) : null;
  const witness = options.hasWitness
    ? await Witness.create(cluster, lab === null ? undefined : hostOf(lab, witnessName))
    : null;
  return {
    cluster,
    witness,
    hosts: witness === null ? cluster.nodes : [...cluster.nodes, witness],
    mode: new Mode(cluster, options.mode),
    lab,
    databases: options.changesDatabases
      ? new DatabaseChanges(cluster, lab?.tablespace?.location ?? null, new Random(options.seed, 2))
      : null,
    uncommitted: options.changesDatabases
      ? new UncommittedWork(cluster, lab?.tablespace ? tablespaceName : null)
      : null,
    streams,
    crashSeries: archive && options.crashes > 0 ? new CrashSeries(cluster, archive, options) : null,
    rotations,
    generations: options.generations && new Generations(cluster, options.generations, options),
    directory,
    destroy: async () => {
      await streams?.stop();
      await cluster.destroy();
      lab?.network.close();
      for (const volume of lab?.volumes.values() ?? []) volume.unmount();
      for (const disk of lab?.disks.values() ?? []) await disk.destroy();
      await rm(directory, { recursive: true, force: true });
    },
    keep: async () => {
      await streams?.stop();
      await cluster.stop();
      // A small disk ends with this process.
      for (const [name, { path }] of lab?.disks ?? []) cpSync(path, join(directory, "kept", name), { recursive: true });
    },
  };
}

function settingsOf(
  options: ChaosOptions,
  directory: string,
  archive: Archive | null,
  major: number,
): Record<string, string> {
  return {
    log_min_error_statement: "panic",
    ...(options.mode === "async" && { "pg_replica.synchronous": "async" }),
    ...(options.backups && readyToArchive),
    // With the default, no freeze of a server would last long enough to cause a failover.
    "pg_replica.unresponsive_timeout": `${options.leaseMs}ms`,
    // Keeps it cheap to fill every slot of every server.
    ...(options.accidents.includes("fullConnections") || options.doctor !== null ? { max_connections: "60" } : {}),
    ...(options.doctor !== null && archiveSettings(join(directory, "c"))),
    ...(options.streams && streamSettings),
    ...archive?.settings,
    // With archiving, PostgreSQL can make a promotion wait for the summarizer.
    ...(options.crashes > 0 && major >= 17 && { summarize_wal: "on" }),
  };
}

/** Lasts for the rest of the run. A wiped node gets the rules back with its copy. */
export function makeHeavy({ cluster, lab }: Stage): void {
  for (const node of cluster.nodes) editAndReload(node, "pg_hba.conf", (old) => [...tenantRules(heavy.rules), ...old]);
  for (const disk of lab?.slowDisks.values() ?? []) disk.slowDatabases(heavy.flushMs);
}

async function makeLab(directory: string, options: ChaosOptions): Promise<Lab> {
  const { doctor } = options;
  const names = options.hasWitness ? [...options.names, witnessName] : options.names;
  const network = await Network.create(names);
  const disks = await makeDisks(join(directory, "disks"), names, options);
  const tablespace = options.changesDatabases
    ? new Tablespace(join(directory, "tablespace"), join(directory, "disks"), names)
    : null;
  const shims = new Map(names.map((name) => [name, join(directory, "shims", name)] as const));
  for (const folder of shims.values()) mkdirSync(folder, { recursive: true });
  const slowDisks = new Map([...shims].map(([name, folder]) => [name, new SlowDisk(folder)] as const));
  const clocks = new Map([...shims].map(([name, folder]) => [name, new ShiftedClocks(folder, unshiftedNs)] as const));
  const volumes = new Map(
    [...(doctor === null ? [] : disks)].map(
      ([name, { path }]) => [name, new Volume(join(directory, "volumes", name), join(path, "volume"))] as const,
    ),
  );
  return { network, disks, tablespace, volumes, slowDisks, clocks };
}

async function makeDisks(
  directory: string,
  names: readonly string[],
  options: ChaosOptions,
): Promise<Map<string, Disk>> {
  const disks = new Map<string, Disk>();
  const sizeMb = options.keepsDefaults ? smallDiskMb + defaultWalMb : smallDiskMb;
  for (const [index, name] of names.entries()) {
    const path = join(directory, name);
    if (options.hasDevices) disks.set(name, await PowerDisk.create(path, sizeMb));
    // Every second node: the others write to a disk that takes its time. With --doctor, any standby's disk may be full.
    else if (index % 2 === 1 || options.doctor !== null) disks.set(name, new SmallDisk(path, sizeMb, account));
  }
  // A killed server leaves its shared memory behind, and does not recognize it if its disk returns as another device.
  if (options.hasDevices && !directory.startsWith("/dev/shm/"))
    execFileSync("mount", ["-t", "tmpfs", "shm", "/dev/shm"]);
  return disks;
}

function hostOf({ network, disks, tablespace, slowDisks, clocks }: Lab, name: string): DemoHost {
  const disk = disks.get(name);
  const shims = [slowDisks.get(name), clocks.get(name)].map((shim) => shim?.environment ?? {});
  const preloaded = shims.flatMap(({ LD_PRELOAD }) => LD_PRELOAD ?? []).join(":");
  return {
    ...(tablespace?.mountedOn(name, network.host(name)) ?? network.host(name)),
    environment: { ...Object.assign({}, ...shims), LD_PRELOAD: preloaded },
    ...(disk === undefined ? {} : { pgdata: join(disk.path, "data") }),
  };
}
