import assert from "node:assert/strict";
import { mkdirSync, mkdtempDisposableSync, rmdirSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { test } from "node:test";
import { filesAhead, firstInUse, type PageSearch } from "../../../../src/postgres/wal/pages-ahead.js";

const control = { checkpointAtMs: 0, dataPageBytes: 8192 };

function writePage(pgdata: string, path: string, lsn: number): void {
  const page = new Uint32Array(control.dataPageBytes / 4);
  page[1] = lsn;
  mkdirSync(dirname(join(pgdata, path)), { recursive: true });
  writeFileSync(join(pgdata, path), page);
}

function dataDirectory() {
  const directory = mkdtempDisposableSync(join(tmpdir(), "pages-ahead-"));
  writeFileSync(join(directory.path, "PG_VERSION"), "15\n");
  return directory;
}

async function pathsAhead(pgdata: string, more: Partial<PageSearch> = {}): Promise<string[]> {
  const files = filesAhead(pgdata, control, { endLsn: "0/500", trustsFileTimes: false, ...more });
  return (await Array.fromAsync(files, ({ path }) => path)).sort();
}

test("only the logged forks of permanent relations can be ahead of the WAL", async () => {
  using directory = dataDirectory();
  const ahead = ["base/5/10.1", "base/5/11_vm", "global/12", "pg_tblspc/7/PG_15_1/5/13"];
  const ignored = ["base/5/20_fsm", "base/5/21", "base/5/21_init", "base/5/t3_22", "pg_tblspc/7/PG_14_1/5/23"];
  for (const path of [...ahead, ...ignored]) writePage(directory.path, path, 0x501);
  writePage(directory.path, "base/5/30", 0x500);
  assert.deepEqual(await pathsAhead(directory.path), ahead);
});

test("the search names a file that it cannot read, and continues with that file", async () => {
  using directory = dataDirectory();
  const pgdata = directory.path;
  writePage(pgdata, "global/1", 0x501);
  mkdirSync(join(pgdata, "base/5/2"), { recursive: true });
  await assert.rejects(pathsAhead(pgdata), /could not read file "base\/5\/2"/);
  const onUnreadable = async () => {
    rmdirSync(join(pgdata, "base/5/2"));
    writePage(pgdata, "base/5/2", 0x501);
  };
  assert.deepEqual(await pathsAhead(pgdata, { onUnreadable }), ["base/5/2", "global/1"]);
});

/** A server that fails `failures` times, and then says that it does not use the file. */
function askAfter(failures: number, options: Parameters<typeof firstInUse>[2]): Promise<string | null> {
  const query = async () => {
    if (failures-- > 0) throw new Error("the SQL worker does not answer");
    return [];
  };
  const file = { path: "base/5/2", tablespace: "1663", database: "5", number: "2" };
  return firstInUse({ sql: { query }, queryIn: query }, [file], options);
}

test("a query that fails once does not make the file of an interrupted index build count as used", async () => {
  assert.equal(await askAfter(1, { patienceMs: 3000 }), null);
});

test("a file counts as used if the server never answers, but not if the search is aborted", async () => {
  assert.equal(await askAfter(Number.POSITIVE_INFINITY, { patienceMs: 30 }), "base/5/2");
  await assert.rejects(askAfter(1, { patienceMs: 0, signal: AbortSignal.abort() }), { name: "AbortError" });
});
