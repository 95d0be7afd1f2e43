/**
 * Keeps a copy of the WAL that a rejoin discards. A copy that may hold acknowledged commits is made whole, and only an operator
 * removes it. Any other is subject to limits. Hard links would not do, because PostgreSQL and pg_rewind overwrite segments in place.
 */

import { createHash } from "node:crypto";
import { constants, createReadStream, existsSync, readdirSync, statSync } from "node:fs";
import { chmod, copyFile, mkdir, open, readdir, rename, stat, statfs, writeFile } from "node:fs/promises";
import { join } from "node:path";
import * as v from "valibot";
import { describeError } from "../../control/errors.js";
import { divergedWalDirectory, unkeptWalAdvice } from "../../control/failover/lineage/loss.js";
import type { KeptWal } from "../../control/state/history-texts.js";
import { type Finding, warning } from "../../control/values/findings.js";
import type { Lsn } from "../../control/values/lsn.js";
import { parseLsn } from "../../control/values/lsn.js";
import { removeTree } from "../../storage/deletion.js";
import { absentIsNull } from "../../storage/disk.js";
import { removeFileDurably } from "../../storage/durable-file.js";
import { readText } from "../../storage/limited-read.js";
import { viewOf } from "../formats/bytes.js";
import { isSegmentName, segmentOf, timelineName, timelineOf } from "../formats/wal-chain.js";
import { longHeaderBytes, pageAddress } from "../formats/wal-page.js";
import { unkeptWalFile } from "../state-files.js";
import { usableBytes } from "../volumes/wal-volume.js";

export interface Divergence {
  /** The promotion that the node rejoins. */
  readonly token: string;
  /** The node's own timeline. */
  readonly timeline: number;
  readonly fromLsn: Lsn;
  /** True if this WAL is known to hold no acknowledged commit. */
  readonly mayExpire: boolean;
}

/** These apply to the copies that may expire. Other copies only leave `reserveBytes` free when they are made. */
export interface DivergedWalLimits {
  /** For all copies together. */
  readonly maxBytes: number;
  readonly maxAgeMs: number;
  /** Copies are removed when less is free. A new one takes at most half of the space above this. */
  readonly reserveBytes: number;
  /** How long space must have been short first. Meanwhile the agent gives up WAL of which other nodes have a copy. */
  readonly timeoutMs: number;
  /** No further segment is copied after this time, because the rejoin waits. */
  readonly copyMs: number;
}

const defaultLimits: DivergedWalLimits = {
  maxBytes: 2 ** 30,
  maxAgeMs: 7 * 86_400_000,
  reserveBytes: 128 * 2 ** 20,
  timeoutMs: 0,
  copyMs: 10_000,
};

const unfinishedSuffix = ".tmp";
const expiringSuffix = ".expiring";
/** An unfinished copy that has not gained a segment for this long is no longer being written. */
const abandonedMs = 600_000;

const noteSchema = v.object({ token: v.string(), timeline: v.number(), fromLsn: v.string(), why: v.string() });

const isExpendable = (name: string) => name.endsWith(expiringSuffix) || name.endsWith(unfinishedSuffix);

export interface Segment {
  readonly name: string;
  readonly startLsn: bigint;
  readonly bytes: number;
}

export class DivergedWal {
  readonly #root: string;
  readonly #notePath: string;
  readonly #limits: DivergedWalLimits;
  #shortSinceMs: number | null = null;
  #wasEmpty = false;
  #hasKept = false;
  /** The last call of `keep`. A caller can stop waiting for one, and call again. */
  #keeping: Promise<unknown> = Promise.resolve();

  constructor(stateDir: string, limits: Partial<DivergedWalLimits> = {}) {
    this.#root = join(stateDir, divergedWalDirectory);
    this.#notePath = join(stateDir, unkeptWalFile);
    this.#limits = { ...defaultLimits, ...limits };
  }

  /**
   * Copies the segments from the point of divergence on. Can be interrupted and repeated.
   * @returns null if there is no such WAL
   * @throws if not all segments could be kept, or not even one of WAL that may expire
   */
  keep(walDirectory: string, divergence: Divergence): Promise<KeptWal | null> {
    const kept = this.#keeping.then(() => this.#keepOrNote(walDirectory, divergence));
    this.#keeping = kept.catch(() => undefined);
    return kept;
  }

  /** Repeats the call of `keep` that has failed under this token, in any process. Does nothing if there was none. */
  async retry(walDirectory: string, token: string): Promise<void> {
    const note = await readNote(this.#notePath);
    if (note?.token === token) await this.keep(walDirectory, { ...note, mayExpire: false });
  }

  async #keepOrNote(walDirectory: string, divergence: Divergence): Promise<KeptWal | null> {
    try {
      const kept = await this.#keep(walDirectory, divergence);
      removeFileDurably(this.#notePath);
      return kept;
    } catch (error) {
      const { mayExpire, ...place } = divergence;
      const note = `${JSON.stringify({ ...place, why: describeError(error) })}\n`;
      // Without the note, as on a volume that is quite full, the rejoin is merely repeated as a whole.
      if (!mayExpire) await writeFile(this.#notePath, note, { mode: 0o600 }).catch(() => undefined);
      throw error;
    }
  }

  async #keep(walDirectory: string, { token, timeline, fromLsn, mayExpire }: Divergence): Promise<KeptWal | null> {
    const segments = (await writtenSegments(walDirectory)).filter(
      ({ name, startLsn, bytes }) => timelineOf(name) <= timeline && startLsn + BigInt(bytes) > parseLsn(fromLsn),
    );
    const [first] = segments;
    if (first === undefined) return null;
    this.#hasKept = true;
    const place = `-${timelineName(timeline)}-${fromLsn.replace("/", "_")}`;
    const lasting = (await this.#findCopy(walDirectory, segments, place)) ?? join(this.#root, token + place);
    const path = mayExpire && !existsSync(lasting) ? lasting + expiringSuffix : lasting;
    if (!existsSync(path)) await this.#copy(walDirectory, segments, path, mayExpire);
    const kept = await readdir(path);
    return {
      path,
      isComplete: first.startLsn <= parseLsn(fromLsn) && segments.every(({ name }) => kept.includes(name)),
    };
  }

  /**
   * Finds a lasting copy of these segments, whatever its token. If the primary changes before the rejoin, there may be no room
   * for another. The last segment is compared, because two promotions can give different WAL the same timeline.
   */
  async #findCopy(walDirectory: string, segments: readonly Segment[], place: string): Promise<string | null> {
    const last = segments.at(-1)?.name ?? "";
    for (const name of (await absentIsNull(readdir(this.#root))) ?? []) {
      const path = join(this.#root, name);
      if (!name.endsWith(place) || !segments.every((segment) => existsSync(join(path, segment.name)))) continue;
      if ((await digestOf(join(path, last))) === (await digestOf(join(walDirectory, last)))) return path;
    }
    return null;
  }

  async #copy(walDirectory: string, segments: readonly Segment[], path: string, mayExpire: boolean): Promise<void> {
    await mkdir(this.#root, { recursive: true, mode: 0o700 });
    for (const name of await readdir(this.#root))
      if (name.endsWith(unfinishedSuffix)) await removeTree(join(this.#root, name), "own");
    const fitting = mayExpire ? await this.#makeRoomForSome(segments) : await this.#makeRoomForAll(segments);
    const unfinished = path + unfinishedSuffix;
    await mkdir(unfinished, { mode: 0o700 });
    try {
      const copy = async (name: string) => {
        await copyFile(join(walDirectory, name), join(unfinished, name), constants.COPYFILE_FICLONE);
        await chmod(join(unfinished, name), 0o600);
        await flush(join(unfinished, name));
      };
      const untilMs = performance.now() + this.#limits.copyMs;
      for (const { name } of fitting) {
        await copy(name);
        if (mayExpire && performance.now() >= untilMs) break;
      }
      const history = `${segments.at(-1)?.name.slice(0, 8)}.history`;
      if ((await readdir(walDirectory)).includes(history)) await copy(history);
      await flush(unfinished);
      await rename(unfinished, path);
      await flush(this.#root);
      await flush(join(this.#root, ".."));
    } finally {
      await removeTree(unfinished, "own");
    }
  }

  async #makeRoomForSome(segments: readonly Segment[]): Promise<readonly Segment[]> {
    const { maxBytes, reserveBytes } = this.#limits;
    const segmentBytes = segments[0]?.bytes ?? 0;
    const roomBytes = Math.min(maxBytes, ((await this.#freeBytes()) - reserveBytes) / 2);
    const fitting = segments.slice(0, Math.max(0, Math.floor(roomBytes / segmentBytes)));
    if (fitting.length === 0) throw new Error(`the volume of "${this.#root}" has too little free space`);
    await this.prune(fitting.length * segmentBytes);
    return fitting;
  }

  async #makeRoomForAll(segments: readonly Segment[]): Promise<readonly Segment[]> {
    const neededBytes = segments.reduce((sum, { bytes }) => sum + bytes, this.#limits.reserveBytes);
    if ((await this.#freeBytes()) < neededBytes) await this.prune(Number.POSITIVE_INFINITY);
    const missingMb = Math.ceil((neededBytes - (await this.#freeBytes())) / 2 ** 20);
    if (missingMb > 0) throw new Error(`the volume of "${this.#root}" needs ${missingMb} MB more free space`);
    return segments;
  }

  /** False if there is nothing to prune. No other process adds a copy while the server runs. */
  get mayHaveCopies(): boolean {
    return this.#hasKept || !this.#wasEmpty;
  }

  /** Removes the oldest copies that may expire, until the rest, and `extraBytes` more, are within the limits. Returns their paths. */
  async prune(extraBytes = 0): Promise<string[]> {
    const { maxBytes, maxAgeMs } = this.#limits;
    const copies = await this.#copies();
    this.#wasEmpty = copies.length === 0;
    if (this.#wasEmpty) this.#shortSinceMs = null;
    let totalBytes = copies.reduce((sum, { bytes }) => sum + bytes, extraBytes);
    const removed: string[] = [];
    for (const { path, bytes, atMs } of copies) {
      if (totalBytes <= maxBytes && Date.now() - atMs < maxAgeMs && !(await this.#staysShort())) break;
      await removeTree(path, "limit");
      removed.push(path);
      totalBytes -= bytes;
    }
    return removed;
  }

  /** Removes all copies that may expire if they are on the same volume as `path`, and otherwise only prunes. Returns their paths. */
  async makeRoomOn(path: string): Promise<string[]> {
    if ((await this.#copies()).length === 0) return [];
    return this.prune((await stat(path)).dev === (await stat(this.#root)).dev ? Number.POSITIVE_INFINITY : 0);
  }

  /** The copies that may expire or were abandoned, oldest first. */
  async #copies(): Promise<Array<{ readonly path: string; readonly bytes: number; readonly atMs: number }>> {
    const copies = [];
    for (const entry of (await absentIsNull(readdir(this.#root, { withFileTypes: true }))) ?? []) {
      if (!entry.isDirectory() || !isExpendable(entry.name)) continue;
      const path = join(this.#root, entry.name);
      const names = ((await absentIsNull(readdir(path))) ?? []).filter(isSegmentName);
      const [directory, segment] = await Promise.all(
        [path, join(path, names[0] ?? "")].map((file) => absentIsNull(stat(file))),
      );
      if (!directory || (path.endsWith(unfinishedSuffix) && Date.now() - directory.mtimeMs < abandonedMs)) continue;
      copies.push({ path, bytes: names.length * (segment?.size ?? 0), atMs: directory.mtimeMs });
    }
    return copies.sort((a, b) => a.atMs - b.atMs);
  }

  async #staysShort(): Promise<boolean> {
    const { reserveBytes, timeoutMs } = this.#limits;
    const isShort = (await this.#freeBytes()) < reserveBytes;
    this.#shortSinceMs = isShort ? (this.#shortSinceMs ?? performance.now()) : null;
    return this.#shortSinceMs !== null && performance.now() - this.#shortSinceMs >= timeoutMs;
  }

  async #freeBytes(): Promise<number> {
    return usableBytes(await statfs(this.#root));
  }
}

/** The copies that are removed if their volume runs out of space. */
export function expiringCopies(stateDir: string): string[] {
  const root = join(stateDir, divergedWalDirectory);
  const names = statSync(root, { throwIfNoEntry: false })?.isDirectory() ? readdirSync(root) : [];
  return names.filter((name) => name.endsWith(expiringSuffix)).map((name) => join(root, name));
}

/** Warns of each copy that waits for an operator. */
export async function checkDivergedWal(stateDir: string): Promise<Finding[]> {
  const root = join(stateDir, divergedWalDirectory);
  const names = ((await absentIsNull(readdir(root))) ?? []).filter((name) => !isExpendable(name));
  return names.sort().map((name) => {
    const path = join(root, name);
    const problem = `the WAL in "${path}" may hold acknowledged commits that the cluster has lost`;
    const fix = `Read it with pg_waldump. It is kept until you move it out of the state directory, on that node: mv '${path.replaceAll("'", "'\\''")}' DESTINATION`;
    return warning("loss", name, problem, fix);
  });
}

/** Reports that the rejoin under `token` waits, because `node` could not keep its diverged WAL. */
export async function checkUnkeptWal(stateDir: string, token: string, node: string): Promise<Finding[]> {
  const note = await readNote(join(stateDir, unkeptWalFile));
  if (note?.token !== token) return [];
  const problem = `the rejoin waits, because the node could not keep its WAL past ${note.fromLsn}: ${note.why}`;
  return [warning("reclone", "diverged WAL", problem, `Correct that. ${unkeptWalAdvice(node)}.`)];
}

/** Returns null if the note is missing, or was cut off by a crash or a full volume. */
async function readNote(path: string): Promise<v.InferOutput<typeof noteSchema> | null> {
  const result = v.safeParse(v.pipe(v.string(), v.parseJson(), noteSchema), await absentIsNull(readText(path)));
  return result.success ? result.output : null;
}

async function digestOf(path: string): Promise<string> {
  const hash = createHash("sha256");
  for await (const chunk of createReadStream(path)) hash.update(chunk);
  return hash.digest("hex");
}

/** The segments that hold WAL, in its order. */
export async function writtenSegments(walDirectory: string): Promise<Segment[]> {
  const segments: Segment[] = [];
  for (const name of (await readdir(walDirectory)).filter(isSegmentName).sort()) {
    const segment = await writtenSegment(walDirectory, name);
    if (segment !== null) segments.push(segment);
  }
  return segments.sort((a, b) => Number(a.startLsn - b.startLsn));
}

/**
 * Returns null if the file is missing or holds no WAL of its own. A recycled or new segment begins with another
 * position or with zeros.
 */
export async function writtenSegment(directory: string, name: string): Promise<Segment | null> {
  const file = await absentIsNull(open(join(directory, name)));
  if (file === null) return null;
  try {
    const { size } = await file.stat();
    const { buffer, bytesRead } = await file.read(Buffer.alloc(longHeaderBytes), 0, longHeaderBytes, 0);
    const startLsn = pageAddress(viewOf(buffer));
    const isOwn = bytesRead === longHeaderBytes && startLsn === segmentOf(name, BigInt(size)) * BigInt(size);
    return isOwn ? { name, startLsn, bytes: size } : null;
  } finally {
    await file.close();
  }
}

async function flush(path: string): Promise<void> {
  const file = await open(path);
  await file.sync().finally(() => file.close());
}
