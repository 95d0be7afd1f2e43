// A shared WAL archive that fails much of the time, and a restore from it by plain PostgreSQL.

import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Random } from "../../../simulation/engine/random.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { describeError } from "../../../src/control/errors.js";
import { readFileIfThere } from "../../../src/storage/durable-file.js";
import { own } from "../../harness/installation.js";
import { waitFor } from "../../harness/wait.js";
import { names, standing } from "../../support/checks.js";
import { foreignFiles, historyFile, type Lineage, neededFiles, type Start, segmentOf } from "./archive-files.js";
import { PlainServer, runClusterTool } from "./plain-server.js";
import { type Ask, onPrimary } from "./tables.js";

/** "full" accepts only small files. "unconfirmed" stores a file but reports a failure. */
type Condition = "working" | "down" | "full" | "unconfirmed";
const conditions: readonly Condition[] = ["working", "working", "working", "down", "full", "unconfirmed"];

const changeMs = 4000;
/** The archiver sleeps for a minute after repeated failures, unless another segment is completed. */
const wakeMs = 5000;

/** Follows the manual: it accepts an identical file again, and overwrites only partial segments. */
const script = `
home=$(dirname "$0")
read -r condition < "$home/condition"
echo "$(date -u +%T.%3N) $PWD $2 $condition" >> "$home/calls.log"
case $condition.$2 in down.*) exit 1 ;; full.*.history) ;; full.*) exit 1 ;; esac
case $2 in *.partial) ;; *) if [ -e "$home/files/$2" ]; then exec cmp "$1" "$home/files/$2"; fi ;; esac
cp --sparse=always "$1" "$home/incoming.$$"
mv "$home/incoming.$$" "$home/files/$2"
[ "$condition" != unconfirmed ]
`;

export class Archive {
  readonly #home: string;
  readonly #files: string;
  readonly #base: string;
  #baseStart: Start = { timeline: 1, segment: 0 };
  #timer: NodeJS.Timeout | undefined;

  /** @param directory must be accessible to the servers */
  constructor(directory: string) {
    this.#home = join(directory, "archive");
    this.#files = join(this.#home, "files");
    this.#base = join(this.#home, "base");
    mkdirSync(this.#files, { recursive: true });
    for (const path of [this.#home, this.#files]) own(path);
    writeFileSync(join(this.#home, "store"), script);
    this.hold("working");
  }

  get settings(): Record<string, string> {
    return { archive_mode: "on", archive_command: `sh -e ${join(this.#home, "store")} %p %f` };
  }

  /** Changes the condition at random until `hold`. */
  flake(random: Random): void {
    this.hold(random.pick(conditions));
    this.#timer = setTimeout(() => this.flake(random), changeMs);
  }

  hold(condition: Condition): void {
    clearTimeout(this.#timer);
    writeFileSync(join(this.#home, "condition"), `${condition}\n`);
  }

  /** Replaces the base backup. WAL before it is no longer needed. */
  async backUp(cluster: DemoCluster): Promise<void> {
    const { port } = await cluster.waitForPrimary(names(cluster));
    rmSync(this.#base, { recursive: true, force: true });
    await runClusterTool(cluster, "pg_basebackup", [
      ...["-h", cluster.socketDirectory, "-p", String(port), "-U", cluster.user, "-D", this.#base],
      ...["--checkpoint=fast", "--wal-method=none", "--no-sync", "--no-password"],
    ]);
    const label = readFileSync(join(this.#base, "backup_label"), "utf8");
    const [, lsn = "", timeline = ""] = /^START WAL LOCATION: (\S+) \(file (\w{8})/.exec(label) ?? [];
    this.#baseStart = { timeline: Number.parseInt(timeline, 16), segment: segmentOf(lsn) };
  }

  /** Returns the reasons why a restore would follow a history other than the cluster's. */
  async foreignHistory(cluster: DemoCluster): Promise<string[]> {
    const files = readdirSync(this.#files);
    const { timeline, history } = await lineageOf(cluster);
    const foreign = foreignFiles(files, timeline);
    const archived = readFileIfThere(join(this.#files, historyFile(timeline))) ?? history;
    return [
      ...(foreign.length > 0 ? [`has ${foreign.join(", ")}, but the cluster is on timeline ${timeline}`] : []),
      ...(archived === history ? [] : [`has a ${historyFile(timeline)} that differs from the primary's`]),
    ];
  }

  /** Waits for all WAL written so far, or until `givesUp`. @returns the files that did not arrive */
  async catchUp(cluster: DemoCluster, deadlineMs: number, givesUp: () => Promise<boolean>): Promise<string[]> {
    this.hold("working");
    const last = await completeSegment(onPrimary(cluster));
    let wokenMs = performance.now();
    let missing: string[] | null = null;
    const isSettled = async () => {
      const needed = neededFiles(await lineageOf(cluster), this.#baseStart, last);
      const files = readdirSync(this.#files);
      missing = needed.filter((name) => !files.includes(name));
      if (missing.length === 0) return true;
      if (performance.now() - wokenMs < wakeMs) return false;
      await completeSegment(onPrimary(cluster));
      wokenMs = performance.now();
      return !missing.includes(needed.at(-1) ?? "") && (await givesUp());
    };
    const outcome = await waitFor("the archive to catch up", isSettled, deadlineMs, 500).catch(describeError);
    if (missing === null) throw new Error(`could not read the cluster's timeline: ${outcome}`);
    return missing;
  }

  /** Prepares the base backup for recovery in place, with the default target. */
  restore(cluster: DemoCluster): Promise<PlainServer> {
    for (const name of ["pg_replica", "standby.signal"])
      rmSync(join(this.#base, name), { recursive: true, force: true });
    writeFileSync(join(this.#base, "recovery.signal"), "");
    return PlainServer.adopt(cluster, this.#base, "127.0.0.1", {
      hot_standby: "off",
      max_logical_replication_workers: "0",
      restore_command: `cp ${this.#files}/%f %p`,
    });
  }
}

/** @returns the number of the segment */
export async function completeSegment(primary: Ask): Promise<number> {
  const [row] = await primary<{ lsn: string }>(
    "SELECT pg_logical_emit_message(false, 'chaos', ''), pg_switch_wal() - 1 AS lsn",
  );
  return segmentOf(row?.lsn ?? "");
}

async function lineageOf(cluster: DemoCluster): Promise<Lineage> {
  const { primary, timeline } = await standing(cluster);
  const path = join(cluster.node(primary).pgdata, "pg_wal", historyFile(timeline));
  return { timeline, history: timeline === 1 ? "" : readFileSync(path, "utf8") };
}
