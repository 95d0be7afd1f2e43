import assert from "node:assert/strict";
import { chownSync, existsSync, mkdirSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { describe, it } from "node:test";
import { RewindRelay, rewriteQuery } from "../../../../src/postgres/prepare/rewind-relay.js";
import { replaceFileList } from "../../../../src/postgres/prepare/source-files.js";

function message(type: string, body: string): Buffer {
  const bytes = Buffer.from(body);
  const head = Buffer.alloc(5);
  head.write(type);
  head.writeInt32BE(bytes.length + 4, 1);
  return Buffer.concat([head, bytes]);
}

const listing = `WITH RECURSIVE files (path, filename, size, isdir) AS (
  SELECT '' AS path, filename FROM (SELECT pg_ls_dir('.', true, false) AS filename) AS fn)
SELECT path || filename, size, isdir FROM files;
`;

describe("a query from pg_rewind", () => {
  it("is replaced when it lists the files, and no file name is read as SQL", () => {
    const changed = rewriteQuery(message("Q", `${listing}\0`), replaceFileList(["global/it's"]));
    assert.equal(changed.readInt32BE(1), changed.length - 1);
    const text = changed.subarray(5).toString();
    assert.match(text, /WITH RECURSIVE tree/);
    assert.doesNotMatch(text, /it's/);
    assert.equal(text.at(-1), "\0");
  });

  it("passes unchanged when it is anything else", () => {
    for (const other of [
      message("Q", "SHOW full_page_writes\0"),
      message("X", ""),
      message("P", `s\0${listing}\0\0\0`),
    ]) {
      assert.deepEqual(rewriteQuery(other, replaceFileList([])), other);
    }
  });
});

describe("a temporary directory left by a killed run", () => {
  /** Beside the relay's own directory, whose name begins with what stands for this node. */
  async function leftover(owner?: number): Promise<string> {
    const pgdata = `/nowhere/${process.pid}`;
    const before = await RewindRelay.open("host=/nowhere", pgdata);
    const own = /host=(\S+)/.exec(before.dsn)?.[1] ?? "";
    before.close();
    const left = join(dirname(own), `${own.slice(dirname(own).length + 1, -6)}left00`);
    mkdirSync(left);
    writeFileSync(join(left, "file"), "");
    if (owner !== undefined) chownSync(left, owner, owner);
    (await RewindRelay.open("host=/nowhere", pgdata)).close();
    return left;
  }

  it("is removed", async () => {
    assert.equal(existsSync(await leftover()), false);
  });

  it("is left alone when another user has made it", { skip: process.getuid?.() !== 0 }, async () => {
    const left = await leftover(65534);
    assert.equal(existsSync(join(left, "file")), true);
    rmSync(left, { recursive: true });
  });
});
