import assert from "node:assert/strict";
import {
  chmodSync,
  lstatSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, beforeEach, describe, it } from "node:test";
import * as fc from "fast-check";
import {
  checkServerSettings,
  clearPrimaryConninfo,
  ensureHbaLines,
  useOwnArchive,
  writeNodeConfiguration,
} from "../../../../src/postgres/config/settings.js";
import { changeSettings, parseSettings, quoteSetting } from "../../../../src/postgres/formats/config-file.js";
import { replaceFileDurably } from "../../../../src/storage/durable-file.js";

const pgdata = mkdtempSync(join(tmpdir(), "pg_replica-configuration-"));
after(() => rmSync(pgdata, { recursive: true, force: true }));
beforeEach(() => {
  for (const name of readdirSync(pgdata)) rmSync(join(pgdata, name));
});

const read = (name: string) => readFileSync(join(pgdata, name), "utf8");
const write = (name: string, text: string) => writeFileSync(join(pgdata, name), text);

describe("settings in a configuration file", () => {
  it("replaces a setting in place and drops its duplicates", () => {
    const text = "# port = 1\nPort = 5432 # old\nlisten_addresses='*'\nport 5433\n";
    assert.equal(changeSettings(text, { port: "7" }), "# port = 1\nport = '7' # old\nlisten_addresses='*'\n");
  });

  it("removes a setting for null and keeps every other byte", () => {
    const text = "include 'x.conf'\n\n  a.b = 'c'\n# end";
    assert.equal(changeSettings(text, { "a.b": null }), "include 'x.conf'\n\n# end");
  });

  it("writes each setting exactly once, however often it is applied", async () => {
    const values = fc.dictionary(
      fc.constantFrom("port", "a.b", "work_mem"),
      fc.string().filter((s) => !s.includes("\0")),
    );
    await fc.assert(
      fc.property(values, values, (first, second) => {
        const once = changeSettings(changeSettings("", first), second);
        assert.equal(changeSettings(once, second), once);
        for (const [name, value] of Object.entries(second)) {
          assert.equal(once.split("\n").filter((line) => line === `${name} = ${quoteSetting(value)}`).length, 1);
          assert.equal(once.split("\n").filter((line) => line.startsWith(`${name} =`)).length, 1);
        }
      }),
    );
  });

  it("escapes quotes, backslashes and line breaks", () => {
    assert.equal(quoteSetting("it's a \\ and\na line"), "'it''s a \\\\ and\\na line'");
    assert.throws(() => quoteSetting("\0"), TypeError);
    assert.throws(() => changeSettings("", { "bad name": "x" }), TypeError);
  });
});

describe("the node's own configuration", () => {
  it("is included once, replaces itself, and is not shadowed by the source's ALTER SYSTEM", () => {
    write("postgresql.conf", "port = 5432");
    write("postgresql.auto.conf", "# Do not edit\npg_replica.node_id = 'source'\nwork_mem = '8MB'\n");
    writeNodeConfiguration(pgdata, { "pg_replica.node_id": "a", port: "7" });
    writeNodeConfiguration(pgdata, { "pg_replica.node_id": "b" });
    assert.equal(read("postgresql.conf"), "port = 5432\ninclude_if_exists = 'pg_replica.conf'\n");
    assert.match(read("pg_replica.conf"), /^#.*\npg_replica\.node_id = 'b'\nport = '7'\n$/);
    assert.equal(read("postgresql.auto.conf"), "# Do not edit\nwork_mem = '8MB'\n");
  });

  it("clears the upstream settings", () => {
    write("postgresql.auto.conf", "primary_conninfo = 'host=a'\nwork_mem = '8MB'\nprimary_conninfo = 'host=b'\n");
    clearPrimaryConninfo(pgdata);
    assert.equal(read("postgresql.auto.conf"), "primary_conninfo = ''\nwork_mem = '8MB'\nprimary_slot_name = ''\n");
  });

  it("keeps one block of managed lines at the end of pg_hba.conf", () => {
    write("pg_hba.conf", "local all all peer\n");
    const path = join(pgdata, "pg_hba.conf");
    assert.equal(ensureHbaLines(path, ["host replication all 10.0.0.0/8 scram-sha-256"]), true);
    assert.equal(ensureHbaLines(path, ["host replication all 10.0.0.0/8 scram-sha-256"]), false);
    assert.equal(ensureHbaLines(path, ["host all all 10.0.0.0/8 scram-sha-256"]), true);
    assert.equal(
      read("pg_hba.conf"),
      "local all all peer\n# pg_replica: begin of managed lines\nhost all all 10.0.0.0/8 scram-sha-256\n# pg_replica: end of managed lines\n",
    );
    assert.equal(ensureHbaLines(path, []), true);
    assert.equal(read("pg_hba.conf"), "local all all peer\n");
  });
});

describe("the operator's own text", () => {
  it("survives byte for byte, in any encoding", async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 200 }), (bytes) => {
        const names = ["postgresql.conf", "postgresql.auto.conf", "pg_replica.conf", "pg_hba.conf"];
        const original = Buffer.concat([Buffer.from("search_path = 'b\xfcro' # \xa0\x85\r\n", "latin1"), bytes]);
        for (const name of names) writeFileSync(join(pgdata, name), original);
        writeNodeConfiguration(pgdata, { cluster_name: "größe" });
        ensureHbaLines(join(pgdata, "pg_hba.conf"), ["host all müller samenet md5"]);
        for (const name of names)
          assert.deepEqual(readFileSync(join(pgdata, name)).subarray(0, original.length), original);
        assert.match(read("pg_replica.conf"), /cluster_name = 'größe'\r\n$/);
        assert.match(read("pg_hba.conf"), /müller/);
      }),
      { seed: 1, numRuns: 20 },
    );
  });

  it("is read back as the one value that was written", async () => {
    const values = fc.string({ unit: fc.constantFrom(..."'\\\n\r#= n7é\u2028") });
    await fc.assert(
      fc.property(values, (value) => {
        assert.deepEqual([...parseSettings(changeSettings("A.b'old'\r\n", { "a.b": value }))], [["a.b", value]]);
      }),
      { seed: 1 },
    );
  });

  it("keeps its position around a managed block that was converted to CRLF", () => {
    const file = (rule: string) =>
      `# top\r\n# pg_replica: begin of managed lines\r\n${rule}\r\n# pg_replica: end of managed lines\r\nhost all all all reject`;
    write("pg_hba.conf", file("local all a peer"));
    ensureHbaLines(join(pgdata, "pg_hba.conf"), ["local all b peer"]);
    assert.equal(read("pg_hba.conf"), file("local all b peer"));
  });

  it("cannot override a new node's settings from below the include line", () => {
    write("main.conf", "include 'pg_replica.conf'\nshared_preload_libraries = ''\n");
    writeNodeConfiguration(pgdata, { shared_preload_libraries: "pg_replica" }, join(pgdata, "main.conf"));
    assert.equal(read("main.conf"), "shared_preload_libraries = ''\ninclude 'pg_replica.conf'\n");
  });
});

describe("replacing a file", () => {
  it("keeps its mode and a link to it", () => {
    write("real.conf", "a = '1'\n");
    chmodSync(join(pgdata, "real.conf"), 0o640);
    symlinkSync("real.conf", join(pgdata, "link.conf"));
    replaceFileDurably(join(pgdata, "link.conf"), "new");
    assert.equal(read("real.conf"), "new");
    assert.equal(statSync(join(pgdata, "real.conf")).mode & 0o777, 0o640);
    assert.ok(lstatSync(join(pgdata, "link.conf")).isSymbolicLink());
    assert.deepEqual(readdirSync(pgdata).sort(), ["link.conf", "real.conf"]);
  });
});

describe("the check of a server's settings", () => {
  const good = {
    wal_level: "replica",
    max_wal_senders: "10",
    max_replication_slots: "10",
    wal_log_hints: "off",
    data_checksums: "on",
    hot_standby: "on",
    listen_addresses: "*",
    shared_preload_libraries: "pg_replica",
  };

  it("accepts a server that can be a member", () => {
    assert.deepEqual(checkServerSettings(good), []);
  });

  it("suggests a value for each unsuitable setting", () => {
    const wrong = (more: Record<string, string>) =>
      checkServerSettings({ ...good, ...more }).map((problem) => `${problem.name}=${problem.wanted}`);
    assert.deepEqual(wrong({ wal_level: "minimal" }), ["wal_level=replica"]);
    assert.deepEqual(wrong({ max_wal_senders: "5" }), ["max_wal_senders=10"]);
    assert.match(checkServerSettings({ ...good, max_wal_senders: "5" })[0]?.why ?? "", /a standby with a lower value/);
    assert.deepEqual(wrong({ data_checksums: "off" }), ["wal_log_hints=on"]);
    assert.deepEqual(wrong({ hot_standby: "off" }), ["hot_standby=on"]);
    assert.deepEqual(wrong({ listen_addresses: "localhost" }), ["listen_addresses=*"]);
    assert.deepEqual(wrong({ shared_preload_libraries: "pg_stat_statements" }), [
      "shared_preload_libraries=pg_stat_statements, pg_replica",
    ]);
    for (const synchronous_standby_names of ['"node2"', "ANY 1 (b, c)"]) {
      assert.deepEqual(wrong({ synchronous_standby_names }), ["synchronous_standby_names="]);
    }
    for (const synchronous_standby_names of ["", "*", "ANY 1 (pg_replica_2, pg_replica_3)"]) {
      assert.deepEqual(wrong({ synchronous_standby_names }), []);
    }
  });
});

describe("the archive of a restored backup", () => {
  const after = (text: string) => {
    write("postgresql.auto.conf", text);
    useOwnArchive(pgdata);
    return read("postgresql.auto.conf");
  };

  it("is enabled again by removing the member's empty restore_command", () => {
    assert.equal(after("work_mem = '7MB'\nrestore_command = ''\n"), "work_mem = '7MB'\n");
  });

  it("keeps a restore_command written by a backup tool", () => {
    const text = "restore_command = ''\nrestore_command = 'pgbackrest archive-get %f \"%p\"'\n";
    assert.equal(after(text), text);
  });
});
