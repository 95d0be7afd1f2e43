import assert from "node:assert/strict";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { parse } from "yaml";
import { compareVariables } from "../../../../src/cli/container/changed-variables.js";
import { readContainer, splitWords } from "../../../../src/cli/container/environment.js";
import { formatArguments } from "../../../../src/cli/container/server-arguments.js";
import { formatJoinToken, generateTokenSecret, sha256 } from "../../../../src/transport/join-token.js";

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

test("a container with a join token needs no join secret, and never creates a cluster", () => {
  const token = formatJoinToken({
    secret: generateTokenSecret({ secrets: [Buffer.from("one")], caHash: "" }),
    caHash: sha256("two"),
    addresses: ["db:7400"],
  });
  const variables = { PG_REPLICA_JOIN_TOKEN: token, PG_REPLICA_JOIN_SECRET: "", PG_REPLICA_NEW_CLUSTER: "on" };
  assert.equal(read({ ...variables, PG_REPLICA_NODE_ID: "a" }).isFirst, false);
});

test("an invalid variable is refused by name", () => {
  const cases = {
    PG_REPLICA_NODE_ID: ["B", ".b"],
    PG_REPLICA_PEERS: ["a,c", "a,b,a", "a,b=b:7401"],
    PG_REPLICA_JOIN_SECRET: ["", "short"],
    PG_REPLICA_NEW_CLUSTER: ["perhaps"],
    PG_REPLICA_JOIN_TOKEN: ["pgr1.cut"],
    PG_REPLICA_RESTORE: ["--to 'noon"],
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

test("the locale variables apply to a new database as they do in initdb", () => {
  const variables = { LANG: "en_US.utf8", LC_COLLATE: "C", LC_TIME: "" };
  const given = (more: Record<string, string>) => read({ ...variables, ...more }).database.initdbArguments.join(" ");
  assert.equal(given({}), "--locale=en_US.utf8 --lc-collate=C");
  assert.equal(given({ LC_ALL: "POSIX" }), "--locale=POSIX");
  for (const args of ["--locale de_DE", "--locale=de_DE", "--no-locale"])
    assert.equal(given({ POSTGRES_INITDB_ARGS: args }), `--locale=en_US.utf8 ${args}`);
  assert.match(given({ POSTGRES_INITDB_ARGS: "--locale-provider=icu" }), /--lc-collate=C/);
});

test("server arguments become settings in each of PostgreSQL's spellings", async () => {
  const args = ["-c", "work_mem=8MB", "-cfsync=off", "--log-line-prefix=it's %m ", "-N", "20", "-c", "ssl=on"];
  const more = ["-c", "shared_preload_libraries=auto_explain", "-c", "config_file=/dev/null"];
  assert.deepEqual((await formatArguments([...args, ...more], 5432)).split("\n").slice(1, -1), [
    "include '/dev/null'",
    "work_mem = '8MB'",
    "fsync = 'off'",
    "log_line_prefix = 'it''s %m '",
    "max_connections = '20'",
    "ssl = 'on'",
    "shared_preload_libraries = 'auto_explain, pg_replica'",
  ]);
});

test("server arguments that would take the node out of its cluster are refused", async () => {
  for (const args of ["-p 1", "-D /data", "-c ssl=off", "--hba-file=/etc/hba", "-c pg_replica.node_id=x"])
    await assert.rejects(formatArguments(args.split(" "), 5432), /which pg_replica manages/, args);
  for (const args of ["-F", "single", "-c", "--single", "-c config_file=missing.conf"])
    await assert.rejects(
      formatArguments(args.split(" "), 5432),
      /not supported|invalid server argument|does not exist/,
      args,
    );
});

test("a file in the server arguments is held to the same rules, and so are the files that it includes", async (t) => {
  const directory = mkdtempSync(join(tmpdir(), "pgr-"));
  t.after(() => rmSync(directory, { recursive: true }));
  const file = join(directory, "postgresql.conf");
  writeFileSync(file, "port = 5432\nssl = true\n#hba_file = 'x'\ninclude 'more.conf'\n");
  const format = (more: string) => {
    writeFileSync(join(directory, "more.conf"), `\n${more}\n`);
    return formatArguments(["-c", `config_file=${file}`], 5432);
  };
  assert.match(await format("work_mem = 8MB"), /^include '.*postgresql\.conf'$/m);
  for (const line of ["port = 5433", "SSL = off", "hba_file = '/etc/hba'", "data_directory = '/data'"])
    await assert.rejects(format(line), /line 2 of ".*more\.conf" cannot set .* which pg_replica manages/, line);
});

const stored = new Map([
  ["port", "5432"],
  ["pg_replica.node_id", "b"],
  ["pg_replica.raft_port", "7400"],
  ["pg_replica.http_port", "8008"],
  ["pg_replica.peers", "a=a:7400,b=db2.example:7400,c=[fd00::3]:7401"],
  ["pg_replica.advertise_dsn", "host=db2.example port=5432"],
]);

test("unchanged variables, another list of other nodes and an emptied data directory change nothing", () => {
  const nothing = { settings: {}, notes: [] };
  assert.deepEqual(compareVariables(read(), stored, true), nothing);
  assert.deepEqual(compareVariables(read({ PG_REPLICA_PEERS: "a=old,b=db2.example,d" }), stored, true), nothing);
  assert.deepEqual(compareVariables(read({ PG_REPLICA_SITE: "east" }), new Map(), true), nothing);
});

test("a node takes its new host name, and those of the members that move with it", () => {
  const { settings } = compareVariables(read({ PG_REPLICA_PEERS: "a=new1,b=new2,d" }), stored, true);
  assert.equal(settings["pg_replica.peers"], "a=new1:7400,b=new2:7400,c=[fd00::3]:7401");
  assert.match(settings["pg_replica.advertise_dsn"] ?? "", /^host='?new2'? port='?5432'?$/);
});

test("a single node takes the host name of a container with another name, and keeps its own name", () => {
  const alone = new Map(stored).set("pg_replica.peers", "b=b:7400");
  const { settings } = compareVariables(read({ PG_REPLICA_NODE_ID: "x", PG_REPLICA_PEERS: "x,y" }), alone, true);
  assert.deepEqual([settings["pg_replica.peers"], settings["pg_replica.node_id"]], ["b=x:7400", undefined]);
});

test("a changed variable that does not take effect is reported by name", () => {
  const expectWarning = (variables: Record<string, string>, hasGeneratedCredentials = true) => {
    const { settings, notes } = compareVariables(read(variables), stored, hasGeneratedCredentials);
    assert.deepEqual(settings, {});
    assert.match(notes[0] ?? "", new RegExp(`^warning: .* ${Object.keys(variables)[0]} `));
  };
  for (const name of ["PGPORT", "PG_REPLICA_RAFT_PORT", "PG_REPLICA_HTTP_PORT"]) expectWarning({ [name]: "9000" });
  expectWarning({ PG_REPLICA_SITE: "east" });
  expectWarning({ PG_REPLICA_NODE_ID: "a" });
  expectWarning({ PG_REPLICA_PEERS: "", PG_REPLICA_HOST: "default" });
  expectWarning({ PG_REPLICA_PEERS: "a,b=new2" }, false);
});

test("the Compose file gives each node its own volume, in a form that cannot be read as a Windows path", () => {
  const { services, volumes } = parse(readFileSync("packaging/container/compose.yaml", "utf8"));
  assert.deepEqual(Object.keys(volumes), ["a", "b", "c", "backups", "app-ca"]);
  for (const source of ["a", "b", "c"]) {
    assert.deepEqual(services[source].volumes[0], { type: "volume", source, target: "/var/lib/postgresql/data" });
  }
});
