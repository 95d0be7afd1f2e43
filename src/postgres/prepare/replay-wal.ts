/**
 * Collects the WAL that a rewound node replays until it is consistent: from the last common checkpoint to the source's position when
 * pg_rewind has finished. The checks, pg_rewind and replay all read these files, so that each byte is fetched once. pg_rewind does
 * not copy WAL (rewind-relay.ts), and the server starts without an upstream. A returned string says what is missing.
 */
import { mkdirSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { type Unable, unable } from "../../control/values/unable.js";
import { removeFileSync } from "../../storage/durable-file.js";
import { isThere } from "../directory/entries.js";
import { LineagePages, type Pages, visitRecords } from "../formats/record-scan.js";
import { isSegmentName, segmentNames, segmentOf, type WalRange } from "../formats/wal-chain.js";
import type { WalSizes } from "../formats/wal-page.js";
import { type Checkpoint, checkpointOf, kindOf } from "../formats/wal-record.js";
import type { Rejoin } from "./rejoin.js";
import { linkOrCopy } from "./shadow.js";
import type { Source, SourceWal } from "./source.js";
import type { ProgressStep } from "./types.js";
import { fetchWal, type WalWish } from "./wal-fetch.js";

type Range = Pick<WalRange, "startLsn" | "endLsn">;

interface Plan {
  readonly source: Source;
  readonly sourceWal: SourceWal;
  readonly control: WalSizes;
  readonly divergence: bigint;
}

export class ReplayWal {
  readonly #rejoin: Rejoin;
  readonly #plan: Plan;
  readonly #lineage: Pick<WalRange, "timeline" | "history"> & { readonly segmentBytes: number };
  readonly #directory: string;
  readonly #present = new Map<string, number>();

  constructor(rejoin: Rejoin, plan: Plan) {
    const { source, sourceWal, control } = plan;
    this.#rejoin = rejoin;
    this.#plan = plan;
    this.#lineage = { timeline: source.timeline, history: sourceWal.history, segmentBytes: control.walSegmentBytes };
    this.#directory = join(rejoin.shadow.replayWalPath, "pg_wal");
  }

  /** Reads what has been collected so far. */
  pages(): Pages {
    return new LineagePages(this.#rejoin.shadow.replayWalPath, this.#plan.control, this.#lineage);
  }

  /** Collects segments backwards from the divergence, until one has a checkpoint record. */
  async findCommonCheckpoint(): Promise<Checkpoint | Unable> {
    const { source, sourceWal, divergence } = this.#plan;
    const files = [...sourceWal.files, ...readdirSync(join(this.#rejoin.staging, "pg_wal"))].filter(isSegmentName);
    const [oldest = divergence] = files.map((name) => this.#rangeOf(name).startLsn).sort((a, b) => Number(a - b));
    const names = segmentNames({ ...this.#lineage, startLsn: oldest, endLsn: divergence - 1n }).reverse();
    let found: Checkpoint | null = null;
    const visit = (record: DataView) => {
      if (kindOf(record) === "checkpoint") found = checkpointOf(record, this.#rejoin.major());
    };
    const isEnough = async (name: string) => {
      const range = { ...this.#rangeOf(name), ...(!this.#isCommon(name) && { endLsn: divergence - 1n }) };
      await visitRecords(this.pages(), range, { lastManager: 0, visit });
      return found !== null;
    };
    const gap = await this.#fetch("checkpoint search", { names, endLsn: sourceWal.currentLsn - 1n, isEnough });
    return found ?? unable(gap ?? `the last common checkpoint is in WAL that is neither here nor on ${source.node}`);
  }

  /** Collects what is still missing of a range that the source has written. */
  collect(range: Range): Promise<string | null> {
    return this.#fetch("WAL transfer", { names: segmentNames({ ...range, ...this.#lineage }), endLsn: range.endLsn });
  }

  /** Puts the segments into the shadow directory. pg_rewind needs the common ones, which the node may have removed. */
  addToShadow(which: "common" | "all"): void {
    for (const name of this.#present.keys()) {
      if (which === "common" && !this.#isCommon(name)) continue;
      const path = join(this.#rejoin.shadow.path, "pg_wal", name);
      removeFileSync(path);
      linkOrCopy(join(this.#directory, name), path);
    }
  }

  async #fetch(step: ProgressStep, wish: Pick<WalWish, "names" | "endLsn" | "isEnough">): Promise<string | null> {
    const { dsn, node } = this.#plan.source;
    const directory = this.#directory;
    mkdirSync(directory, { recursive: true, mode: 0o700 });
    const missing = await fetchWal({
      ...wish,
      dsn,
      directory,
      segmentBytes: this.#lineage.segmentBytes,
      present: this.#present,
      onProgress: this.#rejoin.progress(step),
      // The node usually has the common segments, and the source may have removed them.
      beforeSegment: (name) => {
        const [path, own] = [join(directory, name), join(this.#rejoin.staging, "pg_wal", name)];
        if (this.#isCommon(name) && !isThere(path) && isThere(own)) linkOrCopy(own, path);
      },
    });
    return missing && `the WAL segment ${missing} is neither here nor on ${node}`;
  }

  #rangeOf(name: string): Range {
    const size = BigInt(this.#lineage.segmentBytes);
    const startLsn = segmentOf(name, size) * size;
    return { startLsn, endLsn: startLsn + size - 1n };
  }

  #isCommon(name: string): boolean {
    return this.#rangeOf(name).endLsn < this.#plan.divergence;
  }
}
