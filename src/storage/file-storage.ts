/**
 * Durable Raft state in the files `raft-log` and `snapshot` (docs/internals/storage.md).
 *
 * Each open reads the log, then writes it again as a new file (temporary file, sync, rename): anything left in the page
 * cache by a killed process or a failed sync becomes durable before it is trusted (R46), and a torn tail is dropped.
 * Any later defect in that data is therefore corruption, not a torn write. The file is preallocated with zeros in
 * steps, so the disk cannot fill up in the middle of a batch, and truncation can be detected.
 */
import { dirname, join } from "node:path";
import type { PersistentState, Snapshot } from "../raft/types.js";
import { batchHeaderBytes, type Chain, encodeBatch, encodeSeal } from "./batch-codec.js";
import { type Disk, type DiskFile, realDisk, replaceFile, temporaryPath, writeFileAtomically } from "./disk.js";
import { attempt, ioError, misuse, StorageError } from "./errors.js";
import { LogState, onlyCommitChanged } from "./log-state.js";
import { encodeFirstBatch, type Recovered, recoverState, type StatePaths } from "./recovery.js";
import { secretsDirectory } from "./secrets.js";
import { encodeSnapshot } from "./snapshot-file.js";
import { keepSpare, useSpare } from "./spare.js";
import type { Batch, RaftStorage } from "./types.js";

/** Internal limits, which tests can lower. */
export interface StorageTuning {
  /** The log file grows by a multiple of this. */
  readonly growthBytes: number;
  /** A file is rewritten when dead bytes (overwritten entries, old hard states) outweigh the live ones by this much. */
  readonly rewriteFloorBytes: number;
  /** A log that has not been written to for about this long is sealed; 0: at once. */
  readonly sealAfterMs: number;
}

const defaultTuning: StorageTuning = {
  growthBytes: 256 * 1024,
  rewriteFloorBytes: 1024 * 1024,
  sealAfterMs: 200,
};
const rewriteFactor = 4;

/**
 * Opens (or makes) the durable log in `dir`.
 *
 * @throws StorageError STORAGE_CORRUPT when acknowledged data is damaged, STORAGE_MISSING when a formatted directory
 *   lost its log, STORAGE_FORMAT, STORAGE_IO.
 */
export async function openRaftStorage(
  dir: string,
  disk: Disk = realDisk,
  tuning: Partial<StorageTuning> = {},
): Promise<RaftStorage> {
  const paths = statePaths(dir);
  await prepareDirectory(dir, [], disk);
  await prepareDirectory(dirname(paths.log), [paths.log, paths.snapshot], disk);
  const recovered = recoverState(paths, {
    snapshot: await attempt(paths.snapshot, "reading", () => disk.read(paths.snapshot)),
    log: await attempt(paths.log, "reading", () => disk.read(paths.log)),
    formatted: await attempt(join(dir, "meta"), "reading", () => disk.exists(join(dir, "meta"))),
  });
  const storage = new FileRaftStorage(paths, disk, { ...defaultTuning, ...tuning }, recovered);
  await storage.start();
  return storage;
}

export function statePaths(dir: string): StatePaths {
  return { log: join(dir, secretsDirectory, "raft-log"), snapshot: join(dir, secretsDirectory, "snapshot") };
}

/** Creates the directory (0700) and removes files left by a crash. */
export async function prepareDirectory(dir: string, files: readonly string[], disk: Disk = realDisk): Promise<void> {
  await attempt(dir, "preparing the state directory", async () => {
    await disk.makeDirectory(dir);
    for (const file of files) await disk.remove(temporaryPath(file));
  });
}

class FileRaftStorage implements RaftStorage {
  readonly initial: PersistentState;
  readonly #paths: StatePaths;
  readonly #disk: Disk;
  readonly #tuning: StorageTuning;
  readonly #state: LogState;
  #chain: Chain;
  #file: DiskFile | null = null;
  /** The end of the last batch. */
  #writtenBytes = 0;
  /** The end of the allocated and synced space. */
  #allocatedBytes = 0;
  /** Whether the sync of the newest batch is recorded outside the batch: see {@link encodeSeal}. */
  #seal: "unneeded" | "wanted" | "written" = "unneeded";
  #sealTimer: NodeJS.Timeout | null = null;
  #unwrittenCommit = false;
  #failure: StorageError | null = null;
  #queue: Promise<void> = Promise.resolve();
  #waiting = 0;

  constructor(paths: StatePaths, disk: Disk, tuning: StorageTuning, recovered: Recovered) {
    this.#paths = paths;
    this.#disk = disk;
    this.#tuning = tuning;
    this.initial = recovered.initial;
    this.#state = recovered.state;
    this.#chain = recovered.chain;
  }

  get failure(): StorageError | null {
    return this.#failure;
  }

  start(): Promise<void> {
    return attempt(this.#paths.log, "writing", () => this.#rewrite());
  }

  persist(batch: Batch): Promise<void> {
    return this.#inOrder(async () => {
      if (batch.snapshot !== undefined) return this.#install(batch, batch.snapshot);
      this.#state.check(batch);
      if (onlyCommitChanged(this.#state.hardState, batch) && !batch.mustSync) {
        // Keep a new commit index in memory until the next write. An unsynced batch followed by another could leave two
        // torn batches at once.
        this.#state.apply(batch);
        this.#unwrittenCommit ||= batch.hardState !== undefined;
        return;
      }
      await this.#append(batch);
      this.#state.apply(batch);
      const worthwhile = this.#tuning.rewriteFloorBytes + rewriteFactor * this.#state.entryBytes;
      if (this.#writtenBytes > worthwhile) await this.#withSpare(() => this.#rewrite());
    });
  }

  compact(snapshot: Snapshot): Promise<void> {
    return this.#inOrder(async () => {
      if (snapshot.index <= this.#state.base.index) return;
      if (this.#state.termAt(snapshot.index) !== snapshot.term) {
        throw misuse(
          this.#paths.log,
          `the log has no entry (${snapshot.index}, term ${snapshot.term}) to compact up to`,
        );
      }
      await this.#withSpare(async () => {
        await this.#writeSnapshot(snapshot);
        this.#state.startAt(snapshot);
        await this.#rewrite();
      });
    });
  }

  close(): Promise<void> {
    if (this.#failure?.code === "STORAGE_CLOSED") return this.#queue;
    const done = this.#queue.then(() => this.#finalOnError(() => this.#finish()));
    const closed = new StorageError("STORAGE_CLOSED", this.#paths.log, "the log is closed", "Open it again.");
    this.#queue = done.then(
      () => {
        this.#failure ??= closed;
      },
      () => undefined,
    );
    return done;
  }

  async #finish(): Promise<void> {
    const file = this.#file;
    if (this.#sealTimer !== null) clearTimeout(this.#sealTimer);
    try {
      if (this.#failure === null && this.#unwrittenCommit) await this.#append({ entries: [], mustSync: true });
      if (this.#failure === null && this.#seal !== "unneeded") {
        await this.#writeSeal();
        await file?.sync();
      }
    } finally {
      this.#file = null;
      await file?.close();
    }
  }

  /** Runs operations one at a time, in call order. After the first I/O failure, all of them fail. */
  #inOrder(work: () => Promise<void>): Promise<void> {
    this.#waiting += 1;
    const done = this.#queue.then(async () => {
      this.#waiting -= 1;
      if (this.#failure !== null) throw this.#failure;
      await this.#finalOnError(work);
    });
    // The caller of each step sees its error; the queue itself only keeps the order.
    this.#queue = done.then(() => this.#sealWhenIdle()).catch(() => undefined);
    return done;
  }

  /**
   * Seals the last batch once the log is idle. Closely spaced batches need no seal, because the second one's header
   * records the same sync.
   */
  async #sealWhenIdle(): Promise<void> {
    if (this.#seal !== "wanted" || this.#waiting > 0) return;
    if (this.#tuning.sealAfterMs === 0) return this.#finalOnError(() => this.#writeSeal());
    this.#sealTimer ??= setTimeout(() => {
      this.#sealTimer = null;
      this.#queue = this.#queue
        .then(async () => {
          if (this.#seal === "wanted" && this.#failure === null) await this.#finalOnError(() => this.#writeSeal());
        })
        .catch(() => undefined);
    }, this.#tuning.sealAfterMs).unref();
  }

  async #finalOnError(work: () => Promise<void>): Promise<void> {
    try {
      await work();
    } catch (error) {
      const failure = ioError(this.#paths.log, "writing", error);
      if (failure.code !== "STORAGE_MISUSE") this.#failure = failure;
      throw failure;
    }
  }

  async #writeSeal(): Promise<void> {
    await this.#openFile().write(encodeSeal(this.#chain, this.#allocatedBytes), this.#writtenBytes);
    this.#seal = "written";
  }

  #openFile(): DiskFile {
    if (this.#file === null) throw misuse(this.#paths.log, "the log is not open");
    return this.#file;
  }

  async #append(batch: Batch): Promise<void> {
    const file = this.#openFile();
    const sequence = this.#chain.sequence + 1;
    const encode = (): { bytes: Buffer; crc: number } =>
      encodeBatch(
        {
          sequence,
          previousCrc: this.#chain.crc,
          knownSynced: this.#chain.sequence,
          flags: 0,
          allocatedBytes: this.#allocatedBytes,
        },
        { hardState: batch.hardState ?? this.#state.hardState, entries: batch.entries },
      );
    let encoded = encode();
    if (await this.#grow(encoded.bytes.length)) encoded = encode();
    await file.write(encoded.bytes, this.#writtenBytes);
    await file.sync();
    this.#chain = { sequence, crc: encoded.crc };
    this.#writtenBytes += encoded.bytes.length;
    this.#unwrittenCommit = false;
    this.#seal = "wanted";
  }

  /** Durably allocates space for a batch and its seal. */
  async #grow(bytes: number): Promise<boolean> {
    const allocatedBytes = this.#roundUp(this.#writtenBytes + bytes);
    if (allocatedBytes <= this.#allocatedBytes) return false;
    const file = this.#openFile();
    await file.write(Buffer.alloc(allocatedBytes - this.#allocatedBytes), this.#allocatedBytes);
    await file.sync();
    this.#allocatedBytes = allocatedBytes;
    return true;
  }

  #roundUp(bytes: number): number {
    const { growthBytes } = this.#tuning;
    return Math.ceil((bytes + batchHeaderBytes) / growthBytes) * growthBytes;
  }

  /**
   * Installs a snapshot from the leader. The new term and vote are logged first, so that a crash cannot leave a
   * snapshot from a term unknown to this node. The snapshot is written next, and then the new log. After a crash
   * between those two, the snapshot determines where the log starts.
   */
  async #install(batch: Batch, snapshot: Snapshot): Promise<void> {
    if (snapshot.index <= this.#state.base.index) {
      throw misuse(
        this.#paths.log,
        `snapshot ${snapshot.index} is not ahead of the log's start ${this.#state.base.index}`,
      );
    }
    // Validate the write against the resulting log.
    const next = new LogState(this.#paths.log);
    next.base = { index: snapshot.index, term: snapshot.term };
    next.hardState = this.#state.hardState;
    next.check(batch);
    const { hardState } = batch;
    if (hardState !== undefined) {
      const early = { ...hardState, commit: this.#state.hardState.commit };
      await this.#append({ hardState: early, entries: [], mustSync: true });
      this.#state.apply({ hardState: early, entries: [] });
    }
    await this.#withSpare(async () => {
      await this.#writeSnapshot(snapshot);
      this.#state.replaceBy(next.base);
      this.#state.apply(batch);
      await this.#rewrite();
    });
  }

  #writeSnapshot(snapshot: Snapshot): Promise<void> {
    return writeFileAtomically(this.#paths.snapshot, encodeSnapshot(snapshot), 0o600, this.#disk);
  }

  /**
   * Runs `work` with the spare file released. Compaction needs free space first, and on a full volume the spare file
   * provides it.
   */
  async #withSpare(work: () => Promise<void>): Promise<void> {
    const dir = dirname(dirname(this.#paths.log));
    const wasKept = await useSpare(dir, this.#disk);
    await work();
    if (wasKept) await keepSpare(dir, this.#disk).catch(() => undefined);
  }

  /** Replaces the file by one whose first batch holds everything live. */
  async #rewrite(): Promise<void> {
    const { bytes: draft } = encodeFirstBatch(this.#state, this.#chain);
    const allocatedBytes = this.#roundUp(draft.length);
    const { bytes, chain } = encodeFirstBatch(this.#state, this.#chain, allocatedBytes);
    const old = this.#file;
    this.#file = null;
    await old?.close();
    const zeros = Buffer.alloc(allocatedBytes - bytes.length);
    this.#file = await replaceFile(this.#disk, this.#paths.log, [bytes, zeros], 0o600);
    this.#chain = chain;
    this.#writtenBytes = bytes.length;
    this.#allocatedBytes = allocatedBytes;
    this.#unwrittenCommit = false;
    this.#seal = "unneeded";
  }
}
