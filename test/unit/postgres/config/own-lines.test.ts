import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, beforeEach, describe, it } from "node:test";
import { type OwnLinesOptions, restoreOwnLines } from "../../../../src/postgres/config/own-lines.js";
import { includeLine, reserveWorkers, withHbaLines } from "../../../../src/postgres/config/settings.js";
import { readStartSettings } from "../../../../src/postgres/config/start-settings.js";

const pgdata = mkdtempSync(join(tmpdir(), "pg_replica-own-lines-"));
const configFile = join(pgdata, "postgresql.conf");
const read = (name: string) => readFileSync(join(pgdata, name), "latin1");
const write = (name: string, ...lines: string[]) =>
  writeFileSync(join(pgdata, name), `${lines.join("\n")}\n`, "latin1");
const own = [
  "pg_replica.node_id = 'a'",
  "shared_preload_libraries = 'pg_replica'",
  "port = 5433",
  "listen_addresses = '*'",
  "wal_level = replica",
  "max_replication_slots = 16",
  "wal_keep_size = 512MB",
];

after(() => rmSync(pgdata, { recursive: true, force: true }));
beforeEach(() => {
  for (const name of readdirSync(pgdata)) rmSync(join(pgdata, name), { recursive: true });
  write("pg_replica.conf", ...own);
  write("postgresql.conf", includeLine);
});

/** Returns the messages, after checking that a second call has nothing left to do. */
async function restore(options: Partial<OwnLinesOptions> = {}): Promise<string[]> {
  const messages: string[] = [];
  await restoreOwnLines({ pgdata, configFile, ...options, onRepair: (message) => messages.push(message) });
  await restoreOwnLines({ pgdata, configFile, ...options, onRepair: assert.fail });
  return messages;
}

async function values(...names: string[]): Promise<Array<string | undefined>> {
  const settings = await readStartSettings({ pgdata, configFile });
  return names.map((name) => settings.values.get(name));
}

describe("a postgresql.conf that has lost the include", () => {
  it("gets it back, and keeps its bytes and its values", async () => {
    write("postgresql.conf", "# caf\xe9\r", "wal_level = logical\r", "wal_keep_size = 4GB\r");
    const template = read("postgresql.conf");
    assert.match((await restore()).join(), /restored the include of pg_replica\.conf/);
    assert.equal(read("postgresql.conf").replace(/^.*\r\n/, ""), template);
    assert.deepEqual(await values("pg_replica.node_id", "wal_level", "wal_keep_size"), ["a", "logical", "4GB"]);
  });

  it("keeps its libraries, and follows later edits of them", async () => {
    mkdirSync(join(pgdata, "conf.d"));
    write("postgresql.conf", "include_dir 'conf.d'");
    for (const [list, wanted] of [
      ["citus, auto_explain", "citus, auto_explain, pg_replica"],
      ["", "pg_replica"],
      ["pg_replica, citus", "pg_replica, citus"],
    ]) {
      write("conf.d/1.conf", `shared_preload_libraries = '${list}'`);
      await restore();
      assert.deepEqual(await values("shared_preload_libraries"), [wanted]);
    }
    assert.doesNotMatch(read("postgresql.conf"), /shared_preload_libraries/);
  });

  it("cannot take the node off its address, or make it unable to start", async () => {
    for (const slot of ["one", "two"]) mkdirSync(join(pgdata, "pg_replslot", slot), { recursive: true });
    const names = ["port", "listen_addresses", "wal_level", "max_replication_slots"];
    const hostile = ["5432", "localhost", "minimal", "1"];
    write("postgresql.conf", ...names.map((name, index) => `${name} = ${hostile[index]}`));
    assert.match((await restore()).join(), /set port, listen_addresses, wal_level, max_replication_slots as/);
    assert.deepEqual(await values(...names), ["5433", "*", "replica", "16"]);
    write("postgresql.conf", read("postgresql.conf").replace(/^port = '5433'.*\n/m, ""));
    await restore();
    assert.deepEqual(await values("port"), ["5432"], "a deleted override stays deleted");
  });

  it("replaces the node's certificate only if the other nodes do not verify it", async () => {
    for (const [dsn, wanted] of [
      ["host=a sslmode=verify-full", "node.crt"],
      ["host=a", "snakeoil.pem"],
    ]) {
      write("pg_replica.conf", ...own, "ssl_cert_file = 'node.crt'", `pg_replica.advertise_dsn = '${dsn}'`);
      write("postgresql.conf", "ssl_cert_file = 'snakeoil.pem'");
      await restore();
      assert.deepEqual(await values("ssl_cert_file"), [wanted]);
    }
  });

  it("gets the cluster configuration back as its last include", async () => {
    write("pg_replica.cluster.conf", "work_mem = '64MB'", "shared_preload_libraries = 'citus, pg_replica'");
    write("postgresql.conf", "work_mem = 1MB", "port = 1", "shared_preload_libraries = 'other'");
    await restore();
    assert.deepEqual(await values("work_mem", "port", "shared_preload_libraries"), [
      "64MB",
      "5433",
      "citus, pg_replica",
    ]);
  });

  it("is left alone if it is empty or being written, or if pg_replica is turned off or not configured", async () => {
    writeFileSync(configFile, "");
    assert.deepEqual(await restore(), []);
    write("postgresql.conf", "work_mem = 1MB");
    assert.deepEqual(await restore({ quietForMs: 60_000 }), []);
    process.env.PG_REPLICA_DISABLE = "1";
    assert.deepEqual(await restore().finally(() => delete process.env.PG_REPLICA_DISABLE), []);
    write("postgresql.auto.conf", "pg_replica.enabled = off");
    assert.deepEqual(await restore(), []);
    for (const name of ["postgresql.auto.conf", "pg_replica.conf"]) rmSync(join(pgdata, name));
    assert.deepEqual(await restore(), []);
    assert.equal(read("postgresql.conf"), "work_mem = 1MB\n");
  });
});

describe("a list of libraries that overrides pg_replica.conf", () => {
  for (const file of ["postgresql.conf", "postgresql.auto.conf"]) {
    it(`in ${file} gets pg_replica before a start, unless it is empty`, async () => {
      const before = file === "postgresql.conf" ? [includeLine] : [];
      write(file, ...before, "shared_preload_libraries = ''");
      assert.deepEqual(await restore({ isStopped: true }), []);
      write(file, ...before, "shared_preload_libraries = 'citus'", "port = 7");
      assert.deepEqual(await restore(), []);
      await restore({ isStopped: true });
      assert.deepEqual(await values("shared_preload_libraries", "port"), ["citus, pg_replica", "7"]);
    });
  }
});

describe("a pg_hba.conf that has lost the rules for the other nodes", () => {
  const block = withHbaLines("", ["host replication nodes 10.0.0.1/32 scram-sha-256"]);
  const rules = "local all all peer\n";
  const template = "host all app all md5\n";

  async function afterTemplate(first: string, second: string): Promise<string> {
    for (const text of [first, second]) {
      writeFileSync(join(pgdata, "pg_hba.conf"), text);
      await restore();
    }
    return read("pg_hba.conf");
  }

  it("gets them back where they were", async () => {
    assert.equal(await afterTemplate(rules + block, template), template + block);
    assert.equal(await afterTemplate(`# comment\n${block}${rules}`, template), block + template);
  });

  it("stays as it is if the operator has emptied the block, or the file is empty or has half a block", async () => {
    assert.equal(await afterTemplate(rules + block.replace(/^host.*\n/m, ""), template), template);
    for (const text of ["", template + block.slice(0, block.indexOf("host"))]) {
      assert.equal(await afterTemplate(rules + block, text), text);
    }
  });
});

it("a new postgresql.conf gets pg_replica's workers on top of the default", () => {
  write("postgresql.conf", "#max_worker_processes = 8\t# (change requires restart)", "work_mem = 1MB");
  reserveWorkers(configFile);
  assert.equal(read("postgresql.conf"), "max_worker_processes = 11\t# (change requires restart)\nwork_mem = 1MB\n");
});
