/** Measures unlogged tables and sequences by their files, which covers every database without connecting to any. */
import type { Dirent } from "node:fs";
import { open, stat } from "node:fs/promises";
import { join } from "node:path";
import { entries, entriesSync } from "../../storage/walk.js";
import { databaseDirectories, orIfMissing } from "../directory/databases.js";

/** The special space at the end of a sequence's only page: SEQ_MAGIC in the machine's byte order, padded to eight bytes. */
const sequenceMagic = Buffer.from(Uint32Array.of(0x1717, 0).buffer);

/**
 * Every sequence counts with its one page. Its file cannot show whether it has advanced, because only a shutdown is sure to
 * write unlogged buffers. The size of a table's file is always current.
 * @param mayBlock for a stopped server, outside the agent. It reads the names several times as fast.
 */
export async function unloggedBytes(pgdata: string, { mayBlock = false } = {}): Promise<number> {
  let bytes = 0;
  for await (const path of unloggedTables(pgdata, mayBlock)) bytes += await mainForkBytes(path);
  return bytes;
}

export async function hasUnloggedTables(pgdata: string): Promise<boolean> {
  for await (const _ of unloggedTables(pgdata, false)) return true;
  return false;
}

/** Yields the path of the main fork of each table and sequence. It reads only the names of all other files. */
async function* unloggedTables(pgdata: string, mayBlock: boolean): AsyncGenerator<string> {
  for (const directory of await databaseDirectories(pgdata)) {
    const candidates = mayBlock
      ? entriesSync(directory).filter(isInitFork)
      : await entries(directory).catch(orIfMissing([]));
    for await (const entry of candidates) {
      if (isInitFork(entry) && (await isTableOrSequence(join(directory, entry.name)).catch(orIfMissing(false))))
        yield join(directory, entry.name.replace("_init", ""));
    }
  }
}

/** Only unlogged relations have an init fork. */
function isInitFork({ name }: Dirent): boolean {
  return name.endsWith("_init");
}

/** The init fork of a table is empty. That of an index has pages, as its main fork does even if the table has no rows. */
async function isTableOrSequence(initFork: string): Promise<boolean> {
  const { size } = await stat(initFork);
  if (size < sequenceMagic.length) return true;
  const file = await open(initFork);
  const end = Buffer.alloc(sequenceMagic.length);
  await file.read(end, 0, end.length, size - end.length).finally(() => file.close());
  return end.equals(sequenceMagic);
}

async function mainForkBytes(path: string): Promise<number> {
  let total = 0;
  for (let segment = 0; ; segment++) {
    const size = await sizeOf(segment === 0 ? path : `${path}.${segment}`);
    if (size === 0) return total;
    total += size;
  }
}

function sizeOf(path: string): Promise<number> {
  return stat(path).then(({ size }) => size, orIfMissing(0));
}
