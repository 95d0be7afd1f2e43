import assert from "node:assert/strict";
import { test } from "node:test";
import type { ConfigFacts, FileFact } from "../../../../src/agent/adapters/setting-facts.js";
import { checkConfig } from "../../../../src/agent/adapters/setting-rules.js";

const good: Record<string, string> = {
  wal_level: "replica",
  max_wal_senders: "16",
  max_replication_slots: "16",
  wal_log_hints: "on",
  hot_standby: "on",
  listen_addresses: "*",
  shared_preload_libraries: "pg_replica",
  port: "5432",
  unix_socket_directories: "/var/run/postgresql",
  max_slot_wal_keep_size: "1024",
  "pg_replica.node_id": "a",
  "pg_replica.peers": "a=10.0.0.1:7400,b=10.0.0.2:7400,c=10.0.0.3:7400",
  "pg_replica.raft_port": "7400",
  "pg_replica.advertise_dsn": "host=10.0.0.1 port=5432 user=postgres",
  "pg_replica.secret_file": "/secrets/cluster",
};
const secret: FileFact = {
  setting: "pg_replica.secret_file",
  path: "/secrets/cluster",
  mode: 0o600,
  ownedByServer: true,
};

/** Without a limit of its own the agent sees to the volume, unless it is told not to. */
const unlimited = { max_slot_wal_keep_size: "-1", "pg_replica.wal_space_reserve": "0" };

const nowMs = Date.parse("2026-01-01T12:00:00Z");

const check = (settings: Record<string, string> = {}, files: readonly FileFact[] = [secret]) => {
  const facts: ConfigFacts = { nowMs, pgdata: "/data", settings: { ...good, ...settings }, files };
  return checkConfig(facts);
};

test("a valid configuration has no findings", () => {
  assert.deepEqual(check(), []);
  const spellings = { shared_preload_libraries: '"$libdir/pg_replica.so"', "pg_replica.raft_port": "0x1CE8" };
  assert.deepEqual(check(spellings), []);
  assert.deepEqual(check({ wal_level: "hot_standby", port: "0x1538", fsync: "yes" }), []);
  assert.deepEqual(check({ max_slot_wal_keep_size: "-1" }), []);
});

test("shorter keepalives are offered if a lost client would keep its locks for more than five minutes", () => {
  assert.deepEqual(check({ tcp_keepalives_idle: "2min", tcp_keepalives_interval: "10" }), []);
  const cases: Array<[Record<string, string>, number]> = [
    [{ tcp_keepalives_idle: "0", tcp_keepalives_interval: "0", tcp_keepalives_count: "0" }, 131],
    [{ tcp_keepalives_idle: "900", tcp_keepalives_interval: "100" }, 25],
    [{ tcp_keepalives_interval: "1min" }, 6],
  ];
  for (const [settings, minutes] of cases) {
    assert.deepEqual(check(settings), [
      {
        level: "warning",
        setting: Object.keys(settings)[0],
        problem: `a client whose host is lost keeps its session and its locks for about ${minutes} minutes`,
        fix: 'Run "pg_replica config set tcp_keepalives_idle=15 tcp_keepalives_interval=5 tcp_keepalives_count=6".',
      },
    ]);
  }
});

test("each mistake is reported with its setting and a fix", () => {
  const mistakes: Array<[Record<string, string>, "error" | "warning", string, RegExp]> = [
    [{ shared_preload_libraries: "" }, "error", "shared_preload_libraries", /loaded at server start/],
    [{ wal_level: "minimal" }, "error", "wal_level", /standbys require/],
    [{ listen_addresses: "localhost" }, "error", "listen_addresses", /must reach/],
    [{ "pg_replica.node_id": "" }, "error", "pg_replica.node_id", /not set/],
    [{ "pg_replica.node_id": "Node" }, "error", "pg_replica.node_id", /lower case/],
    [{ "pg_replica.peers": "a" }, "error", "pg_replica.peers", /name=host:port/],
    [{ "pg_replica.raft_port": "7500" }, "error", "pg_replica.peers", /on port 7400.*7500/],
    [{ "pg_replica.peers": "" }, "error", "pg_replica.peers", /names no other node/],
    [{ "pg_replica.peers": "", "pg_replica.bootstrap": "on" }, "warning", "pg_replica.peers", /cannot fail over/],
    [
      { "pg_replica.peers": "a=10.0.0.1:7400,b=10.0.0.2:7400" },
      "warning",
      "pg_replica.peers",
      /2 nodes tolerate only as many failures \(0\)/,
    ],
    [{ "pg_replica.advertise_dsn": "" }, "warning", "pg_replica.advertise_dsn", /not set/],
    [{ "pg_replica.advertise_dsn": "host=localhost" }, "error", "pg_replica.advertise_dsn", /cannot reach/],
    [{ "pg_replica.advertise_dsn": "host=b password=x" }, "error", "pg_replica.advertise_dsn", /password/],
    [{ port: "5433" }, "error", "pg_replica.advertise_dsn", /specifies port 5432.*5433/],
    [{ "pg_replica.tls_cert_file": "x" }, "error", "pg_replica.tls_key_file", /a certificate, a key and a CA/],
    [{ "pg_replica.secret_file": "" }, "warning", "pg_replica.secret_file", /can join/],
    [{ unix_socket_directories: "/data/sockets" }, "error", "unix_socket_directories", /rewinds/],
    [{ unix_socket_directories: "" }, "error", "unix_socket_directories", /needs a Unix socket/],
    [unlimited, "warning", "max_slot_wal_keep_size", /can fill this node's disk/],
    [{ fsync: "off" }, "warning", "fsync", /power failure/],
    [{ default_transaction_read_only: "on" }, "warning", "default_transaction_read_only", /clients cannot write/],
    [{ full_page_writes: "off" }, "warning", "full_page_writes", /need a re-clone/],
    [{ recovery_end_command: "sleep 600" }, "warning", "recovery_end_command", /promotion waits/],
  ];
  for (const [settings, level, setting, problem] of mistakes) {
    const found = check(settings);
    const reported = JSON.stringify(found);
    assert.equal(found.length, 1, `${JSON.stringify(settings)}: ${reported}`);
    assert.equal(found[0]?.level, level, reported);
    assert.equal(found[0]?.setting, setting, reported);
    assert.match(found[0]?.problem ?? "", problem);
    assert.notEqual(found[0]?.fix, "");
  }
});

test("missing, exposed, wrongly owned and short secret files are reported", () => {
  const files: Array<[Partial<FileFact>, RegExp]> = [
    [{ mode: null }, /does not exist/],
    [{ mode: 0o644 }, /mode 644/],
    [{ mode: 0o644, ownedByRoot: true }, /mode 644/],
    [{ mode: 0o640 }, /mode 640/],
    [{ mode: 0o640, ownedByRoot: true, setting: "pg_replica.advertise_dsn passfile" }, /mode 640/],
    [{ ownedByServer: false }, /not owned by/],
    [{ invalid: { message: "holds no secret", hint: "Generate one." } }, /no secret/],
  ];
  for (const [changes, problem] of files) {
    const found = check({}, [{ ...secret, ...changes }]);
    assert.equal(found.length, 1);
    assert.match(found[0]?.problem ?? "", problem);
  }
  // The agent takes it, and would not get at one that root has for itself.
  assert.deepEqual(check({}, [{ ...secret, mode: 0o640, ownedByRoot: true }]), []);
  const certificate = { ...secret, setting: "pg_replica.tls_cert_file", mode: 0o644 };
  assert.deepEqual(check({}, [certificate]), []);
});

test("errors come before warnings", () => {
  const levels = check({ ...unlimited, wal_level: "minimal" }).map(({ level }) => level);
  assert.deepEqual(levels, ["error", "warning"]);
});

test("a certificate is reported from 30 days before it expires", () => {
  const ending = (day: string) => {
    const endMs = Date.parse(`${day}T12:00:00Z`);
    const file = {
      setting: "pg_replica.tls_cert_file",
      path: "/tls/a.crt",
      mode: 0o644,
      ownedByServer: true,
    };
    return check({}, [{ ...file, endMs }]).map(({ level, problem }) => `${level}: ${problem}`);
  };
  assert.deepEqual(ending("2026-01-31"), []);
  assert.deepEqual(ending("2026-01-30"), ["warning: /tls/a.crt expires on 2026-01-30"]);
  assert.deepEqual(ending("2025-12-31"), ["error: /tls/a.crt expired on 2025-12-31"]);
});
