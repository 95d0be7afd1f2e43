import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import { endianness } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { ownPaths, requireIncludes } from "../../../../src/cli/node/cloned-paths.js";
import { clone } from "../../../../src/postgres/bootstrap/clone.js";
import { isHalfClone } from "../../../../src/postgres/prepare/state.js";
import { crc32c } from "../../../../src/storage/crc32c.js";
import { temporaryDir } from "../../storage/helpers.js";

const own = {
  data_directory: "/data/b",
  hba_file: "/data/b/pg_hba.conf",
  ident_file: "/data/b/pg_ident.conf",
  certificates: [
    { name: "ssl_cert_file", file: "server.crt" },
    { name: "ssl_ca_file", file: "" },
  ],
};
const there = new Set(["/etc/pg/hba", "/data/a/PG_VERSION", "/data/a/pg_hba.conf", "/data/b/server.crt"]);
const check = (change: Partial<typeof own>) => ownPaths("/data/b", { ...own, ...change }, (path) => there.has(path));

test("a clone keeps paths in its data directory and paths of existing files", () => {
  assert.deepEqual(check({ hba_file: "/etc/pg/hba" }), { changes: {}, missing: [] });
});

test("a clone replaces the primary's paths, even if they exist on this host", () => {
  const elsewhere = { data_directory: "/data/a", hba_file: "/data/a/pg_hba.conf", ident_file: "/far/away.conf" };
  const changes = { data_directory: "/data/b", hba_file: "/data/b/pg_hba.conf", ident_file: "/data/b/away.conf" };
  assert.deepEqual(check(elsewhere), { changes, missing: [] });
});

test("a missing certificate is reported", () => {
  const key = { name: "ssl_key_file", file: "/far/key" };
  assert.deepEqual(check({ certificates: [...own.certificates, key] }).missing, [key]);
});

/** Has only the format version, the float format, the WAL segment size and the checksum. */
function controlFile(): Buffer {
  const bytes = Buffer.alloc(296);
  const int32 = (value: number, offset: number) => bytes[`writeUInt32${endianness()}`](value, offset);
  int32(1300, 8);
  bytes[`writeDouble${endianness()}`](1234567, 208);
  int32(2 ** 24, 228);
  int32(crc32c(bytes.subarray(0, 288)), 288);
  return bytes;
}

test("a clone names its missing includes, and finishes without another copy once they are corrected", async (t) => {
  const root = await temporaryDir(t);
  const pgdata = join(root, "data");
  const main = join(pgdata, "postgresql.conf");
  const kept = "include '../tuning.conf'\ninclude 'pg_replica.conf'\ninclude_if_exists 'optional.conf'\n";
  const fill = t.mock.fn(async (staging: string) => {
    for (const name of ["global", "pg_wal/archive_status"]) mkdirSync(join(staging, name), { recursive: true });
    writeFileSync(join(staging, "global/pg_control"), controlFile());
    writeFileSync(join(staging, "PG_VERSION"), "15\n");
    writeFileSync(join(staging, "postgresql.conf"), `${kept}include_dir 'conf.d'\n`);
    writeFileSync(join(staging, "pg_replica.conf"), "wal_level = logical\n");
  });
  const walLevels: unknown[] = [];
  const onLeftSettings = (settings: ReadonlyMap<string, string>) => walLevels.push(settings.get("wal_level"));
  const run = () => clone({ pgdata, bindir: "", sourceDsn: "", fill, onLeftSettings, checkClone: requireIncludes });

  await assert.rejects(run(), {
    message: `the cloned configuration includes "${root}/tuning.conf" (file "${main}" line 1), "${pgdata}/conf.d" (file "${main}" line 4), which could not be found on this machine`,
    hint: /remove the include.*repeat this command/,
    exitCode: 2,
  });
  assert(isHalfClone(pgdata), "join would adopt a finished clone instead of configuring it");

  writeFileSync(join(root, "tuning.conf"), "");
  writeFileSync(main, kept);
  await run();
  assert(!isHalfClone(pgdata));
  assert.equal(fill.mock.callCount(), 1);
  assert.deepEqual(walLevels, ["logical", "logical"]);
});
