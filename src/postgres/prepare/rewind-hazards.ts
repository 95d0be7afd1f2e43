/**
 * Finds the cases in which pg_rewind succeeds with a wrong result. It restores only the blocks that the node's own WAL names, and
 * relies on replay for the rest. A returned string is the reason for a full copy.
 */
import { parseLsn } from "../../control/values/lsn.js";
import type { ControlFileDetails } from "../formats/control-file.js";
import { LineagePages, type Pages, visitRecords } from "../formats/record-scan.js";
import type { WalRange } from "../formats/wal-chain.js";
import type { WalSizes } from "../formats/wal-page.js";
import {
  type Checkpoint,
  checkpointOf,
  databaseManager,
  kindOf,
  preparedXid,
  recordXid,
} from "../formats/wal-record.js";
import type { Lineage } from "./divergence.js";
import { connected, readSourcePiece, type Source, type SourceWal } from "./source.js";

/** A node that is about to be rewound. */
export interface Rewind {
  readonly pgdata: string;
  readonly major: number;
  readonly control: ControlFileDetails;
  readonly target: Lineage;
  readonly divergence: bigint;
}

export interface DiscardedWal {
  /** The oldest transaction that commits in it, or that was prepared and is rolled back; null if there is none. */
  readonly oldestCommit: number | null;
}

type Range = Pick<WalRange, "startLsn" | "endLsn">;

const precedes = (xid: number, other: number) => ((xid - other) | 0) < 0;

function forEachRecord(pages: Pages, range: Range, visit: (record: DataView) => void): Promise<bigint> {
  return visitRecords(pages, range, { lastManager: databaseManager, visit });
}

/** Looks for hazards while the node's data is unchanged. If WAL that pg_rewind needs is unreadable, that fails later. */
export async function checkBeforeRewind(node: Rewind, source: Source, wal: SourceWal): Promise<DiscardedWal | string> {
  const { control, divergence, major } = node;
  // The minimum recovery point is the end of a record.
  const [checkpoint, replayed] = [parseLsn(control.checkpointLsn), parseLsn(control.minRecoveryPoint) - 1n];
  const endLsn = checkpoint > replayed ? checkpoint : replayed;
  // pg_rewind leaves such a node unchanged.
  if (endLsn < divergence) return { oldestCommit: null };
  const discarded = await checkDiscardedWal(node, { startLsn: divergence, endLsn });
  if (typeof discarded === "string") return discarded;
  return connected(source, async (client) => {
    const pages = new SourcePages(node, { ...source, client }, wal);
    const common = await lastCheckpoint(pages, major, divergence);
    if (common === null) return discarded;
    const range = { startLsn: common.redoLsn, endLsn: wal.currentLsn - 1n };
    return (await findReplayHazard(pages, major, range, discarded)).hazard ?? discarded;
  });
}

/**
 * Examines the WAL that the rewound node would replay until it is consistent, because the source has written more meanwhile.
 * @param range begins at the last common checkpoint's redo position
 */
export async function checkAfterRewind(
  pgdata: string,
  format: WalSizes & { readonly major: number },
  range: WalRange,
  discarded: DiscardedWal,
): Promise<string | null> {
  const pages = new LineagePages(pgdata, format, range);
  const { hazard, reached } = await findReplayHazard(pages, format.major, range, discarded);
  return hazard ?? (reached < range.endLsn ? "the WAL that the rewound node would replay is incomplete" : null);
}

async function checkDiscardedWal({ pgdata, control, target }: Rewind, range: Range): Promise<DiscardedWal | string> {
  let oldestCommit: number | null = null;
  let hazard: string | null = null;
  await forEachRecord(new LineagePages(pgdata, control, target), range, (record) => {
    const kind = kindOf(record);
    // The changes that follow name the blocks of the copy, which may be in another tablespace.
    if (kind === "copy-database") hazard = "this node copied or moved a database after it diverged";
    if (kind !== "commit" && kind !== "end-prepared") return;
    const xid = kind === "commit" ? recordXid(record) : preparedXid(record);
    if (xid === null) hazard ??= "this node finished a prepared transaction of unknown age after it diverged";
    else if (oldestCommit === null || precedes(xid, oldestCommit)) oldestCommit = xid;
  });
  return hazard ?? { oldestCommit };
}

/** Searches backwards from `before`, one segment at a time. Returns null if the WAL begins first. */
async function lastCheckpoint(pages: Pages, major: number, before: bigint): Promise<Checkpoint | null> {
  let found: Checkpoint | null = null;
  for (let endLsn = before - 1n; found === null && endLsn >= 0n; ) {
    const startLsn = endLsn - (endLsn % pages.segmentBytes);
    if ((await pages.read(startLsn)) === null) break;
    await forEachRecord(pages, { startLsn, endLsn }, (record) => {
      if (kindOf(record) === "checkpoint") found = checkpointOf(record, major);
    });
    endLsn = startLsn - 1n;
  }
  return found;
}

async function findReplayHazard(
  pages: Pages,
  major: number,
  range: Range,
  { oldestCommit }: DiscardedWal,
): Promise<{ readonly hazard: string | null; readonly reached: bigint }> {
  let nextXid: number | null = null;
  let hazard: string | null = null;
  const reached = await forEachRecord(pages, range, (record) => {
    const kind = kindOf(record);
    if (kind === "checkpoint") nextXid ??= checkpointOf(record, major).nextXid;
    // Replay would copy the template's files as pg_rewind has left them, with later changes, or find them gone.
    if (kind === "copy-database")
      hazard = "the primary has copied or moved a database, which a rewound node would replay wrongly";
  });
  // In recovery, a reader marks rows as committed without WAL. Only blocks that changed after the checkpoint are restored.
  if (oldestCommit !== null && (nextXid === null || precedes(oldestCommit, nextXid)))
    hazard ??= `transaction ${oldestCommit} is lost and began before the last common checkpoint, so a rewind could keep its rows`;
  return { hazard, reached };
}

/** The source's WAL. Segments from before the divergence are read from the node, if it still has them. */
class SourcePages extends LineagePages {
  readonly #source: Source;
  readonly #files: SourceWal["files"];
  readonly #divergence: bigint;

  constructor({ pgdata, control, divergence }: Rewind, source: Source, { history, files }: SourceWal) {
    super(pgdata, control, { timeline: source.timeline, history });
    this.#source = source;
    this.#files = files;
    this.#divergence = divergence;
  }

  protected override async readChunk(address: bigint, length: number): Promise<Buffer<ArrayBuffer>> {
    const isCommon = address / this.segmentBytes < this.#divergence / this.segmentBytes;
    const own = isCommon ? await super.readChunk(address, length) : Buffer.alloc(0);
    const name = this.namesOf(address).find((one) => this.#files.has(one));
    if (own.length > 0 || name === undefined) return own;
    return readSourcePiece(this.#source, name, Number(address % this.segmentBytes), length);
  }
}
