/** One round: load the primary, inject a fault, wait for the first write and for all nodes, and count the commits. */
import assert from "node:assert/strict";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type pg from "pg";
import { waitUntil } from "../../src/cli/client/wait-until.js";
import { type Acknowledgement, ClusterWriter, withClient } from "../../src/cli/demo/cluster-writer.js";
import { readFileIfThere } from "../../src/storage/durable-file.js";
import { waitFor } from "../../test/harness/wait.js";
import { isolation } from "../../test/lab/cuts.js";
import { outside } from "../../test/lab/network.js";
import { signal } from "../../test/signal.js";
import { note } from "../lib/run.js";
import { serverProcesses } from "../resources/processes.js";
import { checkpoint, query, waitForStandbys } from "../scale/load.js";
import { probeTable } from "./data.js";
import { bulkInsert, Commits, countLoss, storedCommits } from "./load.js";
import type { Repair, Round, Row } from "./result.js";
import { hosts, type Node, type Primary, type Stage, type System } from "./system.js";

/** How long a round waits for the first write. */
const timeoutMs = 60_000;
/** Saturating clients would leave the bulk load almost no CPU time. */
const rateBesideBulk = 200;
const replaySampleMs = 25;

export async function runRound(stage: Stage, system: System, row: Row): Promise<Omit<Round, "system" | "row">> {
  const old = await system.steady();
  const standbys = system.nodes.filter(({ name }) => name !== old.name);
  await query(old.config, `TRUNCATE pgbench_history, bulk, ${probeTable}`);
  await checkpoint(
    old.config,
    standbys.map(({ config }) => config),
  );
  if (row === "wal") await writeWal(stage, system, old);
  const labelBefore = backupLabel(old);
  const probe = await Probe.start(system, old);
  const replay = row === "host" ? new ReplayWatch(standbys) : null;
  const { commits, walMb } = await applyLoad(stage, old, row);

  const fault = inject(stage, old, row);
  note(`  fault on node ${old.name} at ${new Date().toISOString()}`);
  probe.seek();
  replay?.begin();
  const writing = probe.firstElsewhere();
  // A switchover command can return long after the first write, but its failure ends the wait.
  const first = await Promise.race([writing, fault.work.then(() => writing)]);
  const sinceMs = row === "switchover" ? probe.lastBefore().ackedMs : fault.atMs;
  const outageMs = (first?.ackedMs ?? performance.now()) - sinceMs;
  const stopped = Promise.all([probe.stop(), replay?.stop()]);
  const told = await commits.stop();
  await fault.heal();
  await old.operator?.bringBack();
  const primary = await waitForAllNodes(system);
  const backMs = performance.now() - fault.atMs;
  await Promise.all([stopped, fault.work]);

  if (row === "wal") await configureAll(system, ["RESET max_wal_size", "RESET checkpoint_timeout"]);
  return {
    outageMs: Math.round(outageMs),
    hasWritten: first !== undefined,
    hasMoved: primary.name !== old.name,
    ...countLoss(told, await storedCommits(primary.config)),
    replayMs: Math.round(replay?.msOf(primary) ?? 0),
    backMs: old.operator === undefined ? Math.round(backMs) : null,
    repair: repairOf(old, labelBefore),
    walMb,
  };
}

/** Resolves when the load has run for the warm-up. */
async function applyLoad(stage: Stage, { config }: Primary, row: Row): Promise<{ commits: Commits; walMb: number }> {
  return withClient(config, async (client) => {
    const commits = new Commits(stage, config, row === "host" ? rateBesideBulk : null);
    if (row === "host") await commits.runFor(1);
    // The bulk load never finishes. Its error counts only during the warm-up.
    const bulk = row === "host" ? [query(config, bulkInsert(2e9))] : [];
    await Promise.race([commits.runFor(stage.options.warmUpSeconds), ...bulk]);
    const walMb = await walSinceCheckpoint(client);
    if (row === "wal" && walMb < stage.options.walMb) throw new Error(`a checkpoint left only ${walMb} MB of WAL`);
    return { commits, walMb };
  });
}

async function walSinceCheckpoint(client: pg.Client): Promise<number> {
  const sql = "SELECT ((pg_current_wal_lsn() - redo_lsn) / 2 ^ 20)::int AS mb FROM pg_control_checkpoint()";
  return (await client.query(sql)).rows[0].mb;
}

/** Puts off checkpoints, and fills a table again and again. */
async function writeWal({ options }: Stage, system: System, { config }: Primary): Promise<void> {
  await configureAll(system, [`SET max_wal_size = '${4 * options.walMb + 1024}MB'`, "SET checkpoint_timeout = '1h'"]);
  await withClient({ ...config, query_timeout: 600_000 }, async (client) => {
    while ((await walSinceCheckpoint(client)) < options.walMb) {
      await client.query(bulkInsert(64_000));
      await client.query("TRUNCATE bulk");
    }
    const { rows } = await client.query("SELECT pg_current_wal_lsn() AS lsn");
    await waitForStandbys(config, 2, `replay_lsn >= '${rows[0].lsn}'`);
  });
}

async function configureAll({ nodes }: System, changes: readonly string[]): Promise<void> {
  for (const { config } of nodes) {
    const change = async (client: pg.Client) => {
      for (const one of changes) await client.query(`ALTER SYSTEM ${one}`);
      return client.query("SELECT pg_reload_conf()");
    };
    await waitFor("a server to take the settings", () => withClient(config, change));
  }
}

interface Fault {
  readonly atMs: number;
  readonly work: Promise<unknown>;
  heal(): Promise<void>;
}

function inject({ network }: Stage, old: Primary, row: Row): Fault {
  const heal = async () => {};
  if (row === "switchover") return { atMs: performance.now(), work: old.switchOver(), heal };
  if (row !== "host") {
    const postmaster = Number.parseInt(readFileIfThere(join(old.pgdata, "postmaster.pid")) ?? "", 10);
    const atMs = performance.now();
    process.kill(postmaster, "SIGKILL");
    return { atMs, work: Promise.resolve(old.operator?.promote()), heal };
  }
  // Freezing takes effect at once. The processes are killed only behind the cut, so that nobody gets a reset.
  const pids = [...old.managerPids, ...serverProcesses(old.pgdata).map(({ pid }) => pid)];
  const atMs = performance.now();
  for (const pid of pids) signal(pid, "SIGSTOP");
  const cut = network.cut(isolation(old.name, [...hosts, outside]));
  const killed = cut.then(() => old.killHost());
  return {
    atMs,
    work: Promise.all([killed, old.operator?.promote()]),
    heal: async () => {
      await killed;
      await (await cut)();
      old.startHost();
    },
  };
}

/** @returns the primary, as soon as both other nodes stream from it and have caught up */
function waitForAllNodes({ nodes }: System): Promise<Node> {
  const find = async () => {
    for (const node of nodes) {
      const sql = "SELECT pg_current_wal_flush_lsn() AS lsn WHERE current_setting('transaction_read_only') = 'off'";
      const answer = await query(node.config, sql).catch(() => null);
      if (!answer?.rowCount) continue;
      // A diverged standby also streams for a moment, but is sent nothing of the new timeline.
      await waitForStandbys(node.config, 2, `least(sent_lsn, replay_lsn) >= '${answer.rows[0].lsn}'`);
      return node;
    }
    return null;
  };
  return waitFor("a primary with two standbys", find, 600_000, 200);
}

/** A server renames the label of a rewind or a base backup when it starts. */
function backupLabel({ pgdata }: Node): string | null {
  return readFileIfThere(join(pgdata, "backup_label.old"));
}

function repairOf(node: Node, labelBefore: string | null): Repair {
  const label = backupLabel(node);
  if (label === null || label === labelBefore) return "none";
  return label.includes("BACKUP METHOD: pg_rewind") ? "rewind" : "copy";
}

/**
 * The client whose outage is measured. Behind a proxy it only retries, and has no timeout that could help it. Without one
 * it learns of the fault at once, and tries the successors while it still waits for the old primary.
 */
class Probe {
  readonly #resident: ClusterWriter;
  readonly #seeker: ClusterWriter | null;

  private constructor({ proxy }: System, old: Primary) {
    const returning = "pg_postmaster_start_time()";
    const common = { table: probeTable, returning, pauseMs: 5, retryMs: 10, attemptTimeoutMs: timeoutMs };
    this.#resident = new ClusterWriter({ ...common, servers: [proxy ? { name: "proxy", config: proxy } : old] });
    this.#seeker = proxy ? null : new ClusterWriter({ ...common, servers: old.successors, firstId: 1e9 });
  }

  static async start(system: System, old: Primary): Promise<Probe> {
    const probe = new Probe(system, old);
    const writer = probe.#resident;
    writer.start();
    await waitFor("the client to write", () => writer.last !== undefined || writer.describe());
    return probe;
  }

  seek(): void {
    this.#seeker?.start();
  }

  /** The first write of another postmaster, since the backends of a killed one can still commit. */
  async firstElsewhere(): Promise<Acknowledgement | undefined> {
    const find = () => {
      const [first] = [this.#resident, this.#seeker]
        .flatMap((writer) => writer?.acknowledged.find(({ returned }) => returned !== this.#before) ?? [])
        .sort((a, b) => a.ackedMs - b.ackedMs);
      return first;
    };
    await waitUntil(timeoutMs, 20, () => find() !== undefined);
    return find();
  }

  lastBefore(): Acknowledgement {
    return this.#resident.acknowledged.findLast(({ returned }) => returned === this.#before) ?? assert.fail();
  }

  async stop(): Promise<void> {
    await Promise.all([this.#resident.stop(), this.#seeker?.stop()]);
  }

  get #before(): string | null | undefined {
    return this.#resident.acknowledged[0]?.returned;
  }
}

/** Adds up, for each standby, the intervals after the fault in which its replay position advanced. */
class ReplayWatch {
  readonly #ms = new Map<string, number>();
  readonly #running: Promise<unknown>;
  #phase: "before" | "watching" | "stopped" = "before";

  constructor(standbys: readonly Node[]) {
    // A standby that restarts has not become the primary, so its time does not matter.
    this.#running = Promise.allSettled(
      standbys.map(({ name, config }) => withClient(config, (client) => this.#watch(name, client))),
    );
  }

  begin(): void {
    this.#phase = "watching";
  }

  async stop(): Promise<void> {
    this.#phase = "stopped";
    await this.#running;
  }

  msOf({ name }: Node): number {
    return this.#ms.get(name) ?? 0;
  }

  async #watch(name: string, client: pg.Client): Promise<void> {
    let last: { readonly lsn: string; readonly atMs: number } | null = null;
    for (; this.#phase !== "stopped"; await sleep(replaySampleMs)) {
      if (this.#phase === "before") continue;
      const { lsn } = (await client.query("SELECT pg_last_wal_replay_lsn() AS lsn")).rows[0];
      const atMs = performance.now();
      if (last !== null && last.lsn !== lsn) this.#ms.set(name, (this.#ms.get(name) ?? 0) + atMs - last.atMs);
      last = { lsn, atMs };
    }
  }
}
