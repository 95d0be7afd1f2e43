// A repair of rejected configuration changes no other value, before or after a restart, and exposes none.
// @postgres 14 16

import assert from "node:assert/strict";
import {
  appendFileSync,
  chmodSync,
  chownSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { dirname, join } from "node:path";
import { after, before, test } from "node:test";
import type { ServerAccess } from "../../../src/postgres/access/types.js";
import { createWorkerAccess } from "../../../src/postgres/access/worker-access.js";
import { Configurator } from "../../../src/postgres/config/configure.js";
import { checkPastRepairs } from "../../../src/postgres/config/past-repairs.js";
import type { DisabledLine } from "../../../src/postgres/config/rejected-lines.js";
import { readConfigTree } from "../../../src/postgres/config/tree.js";
import { waitFor } from "../../harness/wait.js";
import { type ControlledServer, ServerGroup } from "./servers.js";

const cluster = new ServerGroup();
const deadlines = { connectMs: 10_000, queryMs: 10_000, probeMs: 10_000, checkpointMs: 30_000 };
const secret = "tulip-4711";
const etc = join(cluster.directory, "etc");
const at = (name: string) => join(etc, name);
let server: ControlledServer;
let configFile: string;
let reloads = 0;

before(async () => {
  const primary = await cluster.primary();
  server = await cluster.standby("standby", primary);
  configFile = join(server.pgdata, "postgresql.conf");
  appendFileSync(configFile, `include '${at("main.conf")}'\n`);
});
after(() => cluster.close());

function write(name: string, text: string, mode = 0o644): void {
  const { uid, gid } = statSync(cluster.directory);
  mkdirSync(dirname(at(name)), { recursive: true });
  writeFileSync(at(name), text);
  for (const path of [etc, dirname(at(name)), at(name)]) chownSync(path, uid, gid);
  chmodSync(at(name), mode);
}

function replace(name: string, from: string, to: string): void {
  const text = readFileSync(at(name), "utf8");
  assert.ok(text.includes(from));
  writeFileSync(at(name), text.replace(from, to));
}

async function restart(): Promise<void> {
  await server.terminate();
  await server.startAsNode();
}

/** Each kind of include, nested, with settings that need a restart and with later lines overriding earlier ones. */
async function startWithLayout(): Promise<void> {
  rmSync(etc, { recursive: true, force: true });
  write("strict.hba", `local all retired reject\n${readFileSync(join(server.pgdata, "pg_hba.conf"), "utf8")}`, 0o600);
  const main = ["work_mem = 1MB", "include_dir 'conf.d'", "include 'one.conf'", "include_if_exists 'optional.conf'"];
  write("main.conf", `${main.join("\n")}\ntemp_buffers = 9MB\n`);
  write("conf.d/10-access.conf", `hba_file = '${at("strict.hba")}'\nmax_files_per_process = 321\n`);
  const tls = `ssl_passphrase_command = 'echo ${secret}'\nwork_mem = 2MB\ninclude '../nested.conf'\n`;
  write("conf.d/20-tls.conf", tls, 0o600);
  write("conf.d/90-last.conf", "vacuum_cost_limit = 90\n", 0o640);
  write("nested.conf", `app.key = '${secret}'\nvacuum_cost_limit = 20\n`, 0o600);
  write("one.conf", `archive_command = 'true ${secret}'\ntemp_buffers = 7MB\nmax_prepared_transactions = 3\n`, 0o600);
  write("optional.conf", "include_dir 'inner.d'\n");
  write("inner.d/a.conf", `app.token = '${secret}'\n`, 0o600);
  await restart();
}

async function values(): Promise<Record<string, string>> {
  const rows = await server.query<{ name: string; value: string }>(
    `SELECT name, reset_val AS value FROM pg_settings WHERE name <> 'deadlock_timeout'
     UNION SELECT name, current_setting(name, true) FROM unnest('{app.key,app.token}'::text[]) name`,
  );
  return Object.fromEntries(rows.map(({ name, value }) => [name, value]));
}

function connect(): ServerAccess {
  const options = { dsn: () => server.dsn, markerKey: "", deadlines };
  assert.ok(server.workers);
  return createWorkerAccess(server.workers, options);
}

async function reloadWithRepair(): Promise<DisabledLine[]> {
  const access = connect();
  const disabled: DisabledLine[] = [];
  reloads += 1;
  try {
    await new Configurator(access, (line) => disabled.push(line)).apply({ deadlock_timeout: `${reloads}ms` });
  } finally {
    access.close();
  }
  await waitFor("the reload", async () => (await server.text("SHOW deadlock_timeout")) === `${reloads}ms`);
  return disabled;
}

function exposedFiles(): string[] {
  return readdirSync(etc, { recursive: true, encoding: "utf8" }).filter((name) => {
    const stats = statSync(at(name), { throwIfNoEntry: false });
    return stats?.isFile() && (stats.mode & 0o044) !== 0 && readFileSync(at(name), "latin1").includes(secret);
  });
}

const problems = async () =>
  checkPastRepairs(await readConfigTree([configFile, join(server.pgdata, "postgresql.auto.conf")]))
    .map(({ problem }) => problem)
    .join("\n");

const damages: ReadonlyArray<readonly [what: string, damage: () => void, warning: RegExp]> = [
  ["a new unreadable file in an include_dir", () => write("conf.d/30-new.conf", "work_mem = 8MB\n", 0), /renamed it/],
  ["a dangling link in an include_dir", () => symlinkSync("gone", at("conf.d/05-link.conf")), /renamed it/],
  [
    "unreadable files that were in force, one with an include of its own",
    () => {
      for (const name of ["conf.d/10-access.conf", "conf.d/20-tls.conf", "inner.d/a.conf"]) chmodSync(at(name), 0);
    },
    /renamed it/,
  ],
  ["an unreadable file that set hba_file", () => chmodSync(at("conf.d/10-access.conf"), 0), /renamed/],
  [
    "an unreadable file that cannot be renamed",
    () => {
      chmodSync(at("conf.d/20-tls.conf"), 0);
      chmodSync(at("conf.d"), 0o1755);
    },
    /files added to the directory are ignored/,
  ],
  ["a missing directory", () => rmSync(at("inner.d"), { recursive: true }), /no longer read/],
  ["an unreadable include", () => chmodSync(at("one.conf"), 0), /now optional/],
  ["a misspelled include_dir", () => replace("main.conf", "include_dir", "inclued_dir"), /no longer read/],
  ["a directory included as a file", () => replace("main.conf", "include_dir", "include"), /no longer read/],
  ["an include cycle", () => appendFileSync(at("one.conf"), "include 'main.conf'\n"), /no longer read/],
  ["a misspelled hba_file", () => replace("conf.d/10-access.conf", "hba_file =", "hab_file ="), /^$/],
  [
    "a syntax error in a public file that names a private setting",
    () => appendFileSync(at("main.conf"), "ssl_passphrase_command = echo a b\n"),
    /^$/,
  ],
];

for (const [what, damage, warning] of damages) {
  test(`the repair of ${what} changes and exposes no value, also after a restart`, async () => {
    await startWithLayout();
    const expected = await values();
    assert.equal(expected.hba_file, at("strict.hba"));
    damage();
    assert.notDeepEqual(await reloadWithRepair(), []);
    assert.deepEqual(await values(), expected);
    assert.deepEqual(await reloadWithRepair(), []);
    await restart();
    assert.deepEqual(await values(), expected);
    assert.deepEqual(exposedFiles(), []);
    assert.match(await problems(), warning);
  });
}

test("a repair keeps the operator's other edits, later files of an include_dir, and the modes of all files", async () => {
  await startWithLayout();
  const automatic = join(server.pgdata, "postgresql.auto.conf");
  chmodSync(automatic, 0o400);
  write("conf.d/90-last.conf", "work_men = 8MB\n", 0o640);
  write("conf.d/30-new.conf", "", 0);
  replace("conf.d/10-access.conf", "strict.hba", "stricter.hba");
  write("stricter.hba", readFileSync(at("strict.hba"), "utf8"), 0o600);
  const typo = (await reloadWithRepair()).find(({ line }) => line === 1);
  assert.ok(typo);
  const modes = [typo.file, typo.backup, automatic].map((file) => statSync(file).mode & 0o777);
  assert.deepEqual(modes, [0o640, 0o640, 0o400]);
  chmodSync(automatic, 0o600);
  write("conf.d/40-later.conf", "max_files_per_process = 400\n");
  await restart();
  const { vacuum_cost_limit, hba_file, max_files_per_process } = await values();
  assert.deepEqual([vacuum_cost_limit, hba_file, max_files_per_process], ["20", at("stricter.hba"), "400"]);
});

test("the checks report a disabled include and a disabled location", async () => {
  rmSync(etc, { recursive: true, force: true });
  const lines = [
    "# disabled by pg_replica: include_dir 'conf.d'",
    `ssl_passphrase_command = 'echo ${secret}'\t# kept by pg_replica`,
    "# disabled by pg_replica: hba_file = /a b",
    "# disabled by pg_replica: work_men = 8MB",
  ];
  write("main.conf", `${lines.join("\n")}\n`);
  const found = (await problems()).split("\n");
  assert.equal(found.length, 2);
  assert.match(found.join(), /line 1 .* no longer read.*line 3 .* another hba_file/);
  assert.ok(!found.join().includes(secret));
});
