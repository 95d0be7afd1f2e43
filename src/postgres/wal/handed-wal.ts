/**
 * Writes WAL from a crashed primary's agent into a running standby's pg_wal. Like a WAL receiver, it writes each byte at
 * its own offset and changes nothing else, so repeating or overlapping a write is harmless. It never changes a valid record,
 * which a restarted standby can have beyond its known position, because the source's disk may be the faulty one.
 *
 * The server does not know of this WAL until its startup process looks again, and meanwhile seems to have replayed
 * everything. A note in the state directory tells the next agent so. It need not be durable, because a server that
 * starts reads all of pg_wal. extension/log/log_filter.c reads it too.
 */
import { constants } from "node:fs";
import { type FileHandle, link, open, readdir, rename, rm, writeFile } from "node:fs/promises";
import { basename, join } from "node:path";
import type { Lsn } from "../../control/values/lsn.js";
import { compareLsn, formatLsn, parseLsn } from "../../control/values/lsn.js";
import { absentIsNull, realDisk } from "../../storage/disk.js";
import { readFileIfThere } from "../../storage/durable-file.js";
import type { ServerContext } from "../config/configure.js";
import { ServerError } from "../errors.js";
import { isInSoundRecord, Pages } from "../formats/record-scan.js";
import { timelineOf } from "../formats/wal-chain.js";
import { controlFile } from "./wal-end.js";

export interface HandedPiece {
  readonly timeline: number;
  readonly fromLsn: Lsn;
  readonly bytes: Uint8Array;
  /** Where the last piece will end. */
  readonly endLsn: Lsn;
}

type Note = Pick<HandedPiece, "timeline" | "endLsn">;

const zerosBytes = 256 * 1024;
/** Flags for synchronous writes, because recovery does not flush the WAL that it reads. */
const durably = constants.O_WRONLY | constants.O_DSYNC;

export class HandedWal {
  readonly #context: ServerContext;
  readonly #pgdata: string;
  readonly #notePath: string;
  #note: Note | null;

  constructor(context: ServerContext, pgdata: string, stateDir: string) {
    this.#context = context;
    this.#pgdata = pgdata;
    this.#notePath = join(stateDir, "handed-wal");
    const [, timeline, endLsn] = /^(\d+) ([0-9A-F]+\/[0-9A-F]+)\n$/.exec(readFileIfThere(this.#notePath) ?? "") ?? [];
    this.#note = endLsn === undefined ? null : { timeline: Number(timeline), endLsn };
  }

  /** True if a standby at this position may have handed WAL that it has not read. */
  isPending(timeline: number | null, replayLsn: Lsn | null | undefined): boolean {
    return this.#note?.timeline === timeline && !!replayLsn && compareLsn(replayLsn, this.#note.endLsn) < 0;
  }

  /** Call this once the startup process has been seen to read all of pg_wal. */
  async forget(): Promise<void> {
    if (this.#note === null) return;
    await rm(this.#notePath, { force: true });
    this.#note = null;
  }

  async write({ timeline, fromLsn, bytes, endLsn }: HandedPiece): Promise<void> {
    const [control, names] = await Promise.all([controlFile(this.#pgdata), readdir(join(this.#pgdata, "pg_wal"))]);
    // Refuse if the server knows of a later timeline. It would replay this one past the switch point without noticing.
    if (names.some((name) => timelineOf(name) > timeline))
      throw new ServerError("SERVER_STATE", `this server already knows of a timeline after ${timeline}`);
    const pages = new Pages(this.#pgdata, control, timeline);
    const conflict = await firstDifference(pages, parseLsn(fromLsn), bytes);
    if (conflict !== null && (await isInSoundRecord(pages, conflict))) {
      const message = `the WAL that arrived is damaged, because this server has a different, valid record at ${formatLsn(conflict)}`;
      throw new ServerError("SERVER_STATE", message);
    }
    await this.#remember({ timeline, endLsn });
    for (let done = 0; done < bytes.length;) {
      const at = parseLsn(fromLsn) + BigInt(done);
      const path = pages.pathOf(at);
      const offset = Number(at % pages.segmentBytes);
      const room = control.walSegmentBytes - offset;
      const part = bytes.subarray(done, done + room);
      const willBeFilled = parseLsn(endLsn) - at >= pages.segmentBytes;
      const file =
        (await absentIsNull(open(path, durably))) ?? (await this.#create(path, control.walSegmentBytes, willBeFilled));
      await this.#writeAndClose(file, part, offset);
      if (part.length === room) await this.#markComplete(basename(path));
      done += part.length;
    }
  }

  async #writeAndClose(file: FileHandle, bytes: Uint8Array, offset: number): Promise<void> {
    try {
      for (let done = 0; done < bytes.length;) {
        done += (await file.write(bytes, done, bytes.length - done, offset + done)).bytesWritten;
      }
    } finally {
      await file.close();
    }
  }

  /** Makes an idle startup process read pg_wal. */
  async wake(): Promise<void> {
    await this.#context.access.askWorker("wake-recovery");
  }

  async #remember(note: Note): Promise<void> {
    if (this.#note?.timeline === note.timeline && compareLsn(this.#note.endLsn, note.endLsn) >= 0) return;
    await writeFile(`${this.#notePath}.new`, `${note.timeline} ${note.endLsn}\n`, { mode: 0o600 });
    await rename(`${this.#notePath}.new`, this.#notePath);
    this.#note = note;
  }

  /**
   * Creates a segment at its full size under a temporary name, and then links it into place. If PostgreSQL has created
   * the same segment meanwhile, that one is kept.
   */
  async #create(path: string, size: number, willBeFilled: boolean): Promise<FileHandle> {
    const directory = join(this.#pgdata, "pg_wal");
    // PostgreSQL removes files with this prefix after a crash.
    const temporary = join(directory, "xlogtemp.pg_replica");
    try {
      await rm(temporary, { force: true });
      const zeros = () => new Array<Buffer>(size / zerosBytes).fill(Buffer.alloc(zerosBytes));
      const file = await open(temporary, "wx", 0o640);
      // Fill the file with zeros to reserve space for later WAL. Skip that if this handover fills it, to halve the
      // writing.
      await (willBeFilled ? file.truncate(size) : writeFile(file, zeros()))
        .then(() => file.sync())
        .finally(() => file.close());
      await link(temporary, path).catch((error: NodeJS.ErrnoException) => {
        if (error.code !== "EEXIST") throw error;
      });
    } finally {
      await rm(temporary, { force: true });
    }
    await realDisk.syncDirectory(directory);
    return open(path, durably);
  }

  /** Gives the segment the archive status of a streamed one. Without a status, it is at worst archived twice. */
  async #markComplete(name: string): Promise<void> {
    const { access } = this.#context;
    if (!(await access.status()).acceptsConnections) return;
    const [setting] = await access.sql.query<{ mode: string }>("SELECT current_setting('archive_mode') AS mode");
    const status = setting?.mode === "always" ? "ready" : "done";
    await writeFile(join(this.#pgdata, "pg_wal", "archive_status", `${name}.${status}`), "", { mode: 0o640 });
  }
}

/** Returns where `bytes` first differ from the written pages at `from`, or null if they only repeat or extend them. */
async function firstDifference(pages: Pages, from: bigint, bytes: Uint8Array): Promise<bigint | null> {
  for (let done = 0; done < bytes.length;) {
    const at = from + BigInt(done);
    const offset = Number(at % pages.pageBytes);
    const page = await pages.read(at - BigInt(offset));
    if (page === null) break;
    const theirs = bytes.subarray(done, done + page.byteLength - offset);
    const ours = Buffer.from(page.buffer, page.byteOffset + offset, theirs.length);
    if (!ours.equals(theirs)) return at + BigInt(ours.findIndex((byte, index) => byte !== theirs[index]));
    done += theirs.length;
  }
  return null;
}
