import assert from "node:assert/strict";
import { test } from "node:test";
import { readContainer, splitWords } from "../../../../src/cli/container/environment.js";
import { formatArguments } from "../../../../src/cli/container/server-arguments.js";

const usual = {
  PGDATA: "/volume/node/",
  PG_REPLICA_NODE_ID: "b",
  PG_REPLICA_PEERS: "a, b = db2.example, c=[fd00::3]:7401",
  PG_REPLICA_JOIN_SECRET: "0123456789abcdef\n",
};
const read = (more: Record<string, string> = {}) => readContainer({ ...usual, ...more }, "/bin");

test("a container finds its address in the list of peers, and only the first may create the cluster", () => {
  const { plan, peers, isFirst, joinSecret, database } = read({ POSTGRES_USER: "shop", POSTGRES_DB: "" });
  assert.deepEqual([plan.address, plan.pgdata, isFirst], ["db2.example", "/volume/node", false]);
  assert.deepEqual(peers, [
    { name: "a", host: "a", port: 7400 },
    { name: "c", host: "fd00::3", port: 7401 },
  ]);
  assert.deepEqual([joinSecret, database.name], ["0123456789abcdef", "shop"]);
  assert.equal(read({ PG_REPLICA_NODE_ID: "a" }).isFirst, true);
  assert.equal(read({ PG_REPLICA_NEW_CLUSTER: "on" }).isFirst, true);
  assert.equal(read({ PG_REPLICA_NEW_CLUSTER: "" }).isFirst, false);
});

test("an invalid variable is refused by name", () => {
  const cases = {
    PG_REPLICA_NODE_ID: ["B", ".b"],
    PG_REPLICA_PEERS: ["a,c", "a,b,a", "a,b=b:7401"],
    PG_REPLICA_JOIN_SECRET: ["", "short"],
    PG_REPLICA_NEW_CLUSTER: ["perhaps"],
    PGDATA: ["", "node", "/node"],
    PGPORT: ["70000"],
    POSTGRES_HOST_AUTH_METHOD: ["md5\nlocal all all trust"],
    POSTGRES_INITDB_ARGS: ["--locale='C"],
  };
  for (const [name, values] of Object.entries(cases)) {
    for (const value of values) assert.throws(() => read({ [name]: value }), new RegExp(name), `${name}=${value}`);
  }
});

test("initdb's arguments are split at unquoted spaces, and nothing in them is expanded", () => {
  const words = splitWords(String.raw` -E UTF8 --icu-rules='&a < b' "x \"y\"" a\ b '' $(id) `);
  assert.deepEqual(words, ["-E", "UTF8", "--icu-rules=&a < b", 'x "y"', "a b", "", "$(id)"]);
});

test("server arguments become settings in each of PostgreSQL's spellings", () => {
  const args = ["-c", "work_mem=8MB", "-cfsync=off", "--log-line-prefix=it's %m ", "-N", "20", "-c", "ssl=on"];
  const more = ["-c", "shared_preload_libraries=auto_explain", "-c", "config_file=/dev/null"];
  assert.deepEqual(
    formatArguments([...args, ...more])
      .split("\n")
      .slice(1, -1),
    [
      "include '/dev/null'",
      "work_mem = '8MB'",
      "fsync = 'off'",
      "log_line_prefix = 'it''s %m '",
      "max_connections = '20'",
      "ssl = 'on'",
      "shared_preload_libraries = 'auto_explain, pg_replica'",
    ],
  );
});

test("server arguments that would take the node out of its cluster are refused", () => {
  for (const args of ["-p 1", "-D /data", "-c ssl=off", "--hba-file=/etc/hba", "-c pg_replica.node_id=x"])
    assert.throws(() => formatArguments(args.split(" ")), /which pg_replica manages/, args);
  for (const args of ["-F", "single", "-c", "--single", "-c config_file=missing.conf"])
    assert.throws(() => formatArguments(args.split(" ")), /not supported|invalid server argument|does not exist/, args);
});
