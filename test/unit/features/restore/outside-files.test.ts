import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { after, test } from "node:test";
import { readOutsideFiles } from "../../../../src/features/backups/tasks/outside-files.js";

const root = mkdtempSync(join(tmpdir(), "outside-files-"));
after(() => rmSync(root, { recursive: true }));
for (const [name, text] of Object.entries({
  "postgresql.conf": "work_mem = 1MB\ninclude_dir = 'conf.d'\ninclude_if_exists = 'pg_replica.conf'",
  "conf.d/tuning.conf": "work_mem = 2MB # gr\xf6\xdfer",
  "pg_replica.conf": "port = 5433",
  "pg_hba.conf": 'local all @admins,"@admins" peer # @admins',
  admins: 'ann # on call\n"bo b", cy\n',
})) {
  mkdirSync(dirname(join(root, name)), { recursive: true });
  writeFileSync(join(root, name), text, "latin1");
}
const configFile = join(root, "postgresql.conf");

test("configuration files outside the data directory are saved with the files that they include", async () => {
  assert.deepEqual(await readOutsideFiles({ pgdata: join(root, "data"), configFile }), {
    "postgresql.conf":
      "work_mem = 1MB\n# include_dir = 'conf.d'\nwork_mem = 2MB # gr\xf6\xdfer\ninclude_if_exists = 'pg_replica.conf'",
    "pg_replica.conf": "port = 5433",
    "pg_hba.conf": 'local all ann,"bo b",cy,"@admins" peer # @admins',
  });
});

test("configuration files inside the data directory are left to the backup", async () => {
  assert.deepEqual(await readOutsideFiles({ pgdata: root, configFile }), {});
});
