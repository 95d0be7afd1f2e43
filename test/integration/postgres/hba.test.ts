// @postgres 13 18
// Generated pg_hba.conf files: our tokens are compared with pg_hba_file_rules, and our predictions with real logins.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { mkdirSync } from "node:fs";
import { connect, type Socket } from "node:net";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { connect as connectTls } from "node:tls";
import { Random } from "../../../simulation/engine/random.js";
import { withAdmission } from "../../../src/control/config/allow.js";
import { type Client, decidingRules } from "../../../src/control/hba/clients.js";
import { toCidr } from "../../../src/control/hba/network.js";
import { asksNoMore, type HbaRule, passwordMethods } from "../../../src/control/hba/rules.js";
import { splitRule, unquote } from "../../../src/control/hba/syntax.js";
import type { Member } from "../../../src/control/state/member.js";
import { RouteSources } from "../../../src/features/proxy/adapters/route-sources.js";
import { withParameters } from "../../../src/postgres/client/conninfo.js";
import { peerClients } from "../../../src/postgres/cluster-config/peer-clients.js";
import { currentHba, loadableHba, proposedHba } from "../../../src/postgres/cluster-config/rules.js";
import { readEntries } from "../../../src/postgres/config/auth-entries.js";
import type { LocalServer } from "../../../src/postgres/types.js";
import { major, own } from "../../harness/installation.js";
import { needsPostgres } from "../../harness/versions.js";
import { type ControlledServer, ServerGroup } from "./servers.js";

const group = new ServerGroup();
let server: ControlledServer;
let local: LocalServer;
let hbaFile: string;
const users = ["alice", "bob7", "all", "+staff", "a b", "/^a", "replication", "postgres"];

before(async () => {
  const [key, certificate] = [join(group.directory, "server.key"), join(group.directory, "server.crt")];
  const request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=localhost".split(" ");
  execFileSync("openssl", [...request, "-keyout", key, "-out", certificate], { stdio: "ignore" });
  own(key);
  const tls = ["ssl=on", `ssl_key_file=${key}`, `ssl_cert_file=${certificate}`];
  server = await group.primaryNode(["listen_addresses=127.0.0.1,::1", ...tls]);
  local = server.local();
  hbaFile = join(server.pgdata, "pg_hba.conf");
  await server.query(`${users
    .slice(0, -1)
    .map((name) => `CREATE ROLE "${name}" LOGIN;`)
    .join("")}
    CREATE ROLE "night.shift" ROLE bob7; CREATE ROLE staff ROLE alice, "night.shift"; CREATE ROLE template1 ROLE alice, "all";
    SET password_encryption = 'md5'; ALTER ROLE alice PASSWORD 'secret';
    SET password_encryption = 'scram-sha-256'; ALTER ROLE bob7 PASSWORD 'secret'`);
  mkdirSync(join(server.pgdata, "rules.d"));
  server.write("names", 'alice, "all" # and\n@rules.d/more\n');
  server.write("rules.d/more", '"a b"\ttemplate1\n');
  server.write("no names", "# none\n");
});
after(() => group.close());

const words = (text: string) => text.trim().split(/\s*\|\s*/);
const times = <T>(count: number, make: () => T) => Array.from({ length: count }, make);

const choices = {
  types: words('host | host | host | "host" | hostssl | hostnossl | hostgssenc | hostnogssenc'),
  databases:
    words(String.raw`all | all | "all" | a"ll" | postgres | "a b" | replication | "replication" | sameuser | "sameuser"
    | samerole | samegroup | +staff | /^a | "/^[[:alpha:]]{8,9}$" | /(?i)\ATEMP | @names`),
  users:
    words(String.raw`all | all | "all" | ""all | alice | "a b" | replication | "replication" | sameuser | +staff | "+staff"
    | +"night.shift" | /^a | "/[[:digit:]]$" | /\mb | @names`),
  networks: words(`all | all | samehost | samenet | 127.0.0.1/32 | "127.0.0.0/8" | 127.0.1.77/24 | 0.0.0.0/0 | 127.1/32
    | 127.0.1.0 255.255.255.0 | 127.0.0.5 255.255.0.255 | 127.0.0.1 0.0.0.0 | ::1/128 | ::/0 | ::ffff:127.0.0.1/128
    | 0:0::1 ffff:ffff:: | ::2 ffff::ffff | fe80::1/10`),
  // PostgreSQL looks up the client's name for these, so only 127.0.0.1 meets them.
  hosts: words('localhost | LocalHost | .example | ALL | "all" | SameHost | "samenet"'),
  methods: words('trust | reject | password | "scram-sha-256"'),
};

function randomRule(random: Random, addresses: readonly string[]): string {
  const continuations = major < 14 ? [] : [" \\\n", "\\\r\n\t"];
  const list = (entries: readonly string[]) =>
    times(random.integer(1, 3), () => random.pick(entries)).join(random.pick([",", ", ", ",,\t"]));
  const fields = [random.pick(choices.types), list(choices.databases), list(choices.users), random.pick(addresses)];
  const spaced = fields.map((field) => field + random.pick([" ", " ", "\t", " ,", ...continuations]));
  return (
    spaced.join("") + random.pick(choices.methods) + random.pick(["", "\r", ' # a "remark', "#,x", "\n\n # ends in \\"])
  );
}

/** From PostgreSQL 16 on, some of the rules are in other files. */
function randomFile(random: Random, makeRule: () => string): string {
  const text = (count: number) => `${times(count, makeRule).join("\n")}\n\n`;
  for (const name of ["included", "rules.d/B.conf", "rules.d/a.conf", "rules.d/.hidden.conf"])
    server.write(name, text(1).replaceAll("@n", name.includes("/") ? "@../n" : "@n"));
  const directives = ["include included", '"include_dir" "rules.d"', "include_if_exists absent"];
  return major < 16 ? text(8) : `${text(3)}${random.pick(directives)}\n${text(4)}`;
}

test("entries have the tokens that pg_hba_file_rules shows, also in damaged files", async () => {
  const random = new Random(1, 0);
  const damage = ['"', '""', ",", " ", "#", "\\\n", "\r", "\f", "é", "\u00a0", "@", ' @"no names" ', "x"];
  const makeRule = () => {
    const rule = randomRule(random, [...choices.networks, ...choices.hosts]);
    const at = random.integer(0, rule.length);
    return random.pick([rule, `${rule.slice(0, at)}${random.pick(damage)}${rule.slice(at)}`]);
  };
  type Row = Omit<HbaRule, "type"> & { type: string | null; netmask: string | null; file: string | null };
  const sql = `SELECT line_number AS line, to_json(r) ->> 'file_name' AS file, type, database AS databases, user_name AS users,
    address, netmask, auth_method AS method FROM pg_hba_file_rules r`;
  let compared = 0;
  for (let round = 0; round < 160; round++) {
    const text = randomFile(random, makeRule);
    server.write("pg_hba.conf", text);
    const [rows, entries] = [await local.inspect<Row>(sql), await readEntries(hbaFile, major)];
    // A directive has a row of its own if the included file has an error.
    if (rows.some(({ file, type }) => type === null && file !== null && file !== hbaFile)) continue;
    assert.equal(entries.length, rows.length, text);
    for (const [index, entry] of entries.entries()) {
      const row = rows[index] ?? assert.fail();
      if ((row.file ?? hbaFile) === hbaFile) assert.equal(entry.line, row.line, text);
      if (row.type === null) continue;
      const { type, databases, users, address, method } = splitRule(entry.text);
      assert.deepEqual(
        [type, databases.map(unquote), users.map(unquote), method],
        [row.type, row.databases, row.users, row.method],
        text,
      );
      // The server rewrites an address in its usual notation.
      const shown = row.netmask === null ? row.address : toCidr(row.address, row.netmask);
      if (address.startsWith(row.address)) assert.equal(address.split("/")[1], shown.split("/")[1], text);
      compared++;
    }
  }
  assert(compared > 500, `${compared} rules`);
});

async function load(text: string): Promise<HbaRule[]> {
  server.write("pg_hba.conf", `local all all trust\n${text}`);
  const rules = (await loadableHba(local.inspect)) ?? assert.fail(text);
  const loadTime = async () => (await local.inspect("SELECT pg_conf_load_time()::text AS time"))[0]?.time;
  const before = await loadTime();
  await local.inspect("SELECT pg_reload_conf()");
  await server.waitForTrue(`pg_conf_load_time() > '${before}'`);
  return rules;
}

function packet(code: number, body = ""): Buffer {
  const bytes = Buffer.from(`${"\0".repeat(8)}${body}`);
  bytes.writeInt32BE(bytes.length);
  bytes.writeInt32BE(code, 4);
  return bytes;
}

/** Begins a login, and returns the method that the server's first answer shows, or undefined if no rule has matched. */
async function methodMet({ address, user, database, sslmode }: Client): Promise<string | undefined> {
  let socket: Socket = connect({
    host: address === "::1" ? address : "127.0.0.1",
    port: server.port,
    localAddress: address,
  });
  if (sslmode === "require") {
    socket.write(packet(80_877_103));
    await once(socket, "data");
    socket = connectTls({ socket, rejectUnauthorized: false });
  }
  socket.write(
    packet(3 << 16, `user\0${user}\0${database === null ? "replication\0true" : `database\0${database}`}\0\0`),
  );
  const [answer] = (await once(socket, "data")) as [Buffer];
  socket.destroy();
  if (answer.toString("latin1", 0, 1) === "R")
    return { 0: "trust", 3: "password", 10: "scram-sha-256" }[answer.readInt32BE(5)] ?? assert.fail();
  assert.match(answer.toString(), /pg_hba\.conf/);
  return answer.includes("rejects") ? "reject" : undefined;
}

/** As a node describes another node that logs in like this. */
async function clientOf(rules: readonly HbaRule[], login: Pick<Client, "address" | "user" | "database" | "sslmode">) {
  const { address, user, database, sslmode } = login;
  const dsn = withParameters("", { host: address, user, dbname: database ?? "postgres", sslmode });
  const self = { id: 2, name: "peer", address: "127.0.0.1:1", dsn } as Member;
  const clients = await peerClients(local.inspect, { self, peers: [self] }, rules);
  const client = clients.find((one) => one.database === database) ?? assert.fail();
  // A node would connect from 127.0.0.1.
  return client.address === address ? client : { ...client, address, aliases: ["samenet"] };
}

test("a login meets the predicted rule, also among the rules that a node resolves for the proxies", async () => {
  const random = new Random(2, 0);
  const met = new Set<string | undefined>();
  for (let round = 0; round < 25; round++) {
    const namesHosts = round % 5 === 0;
    const text = randomFile(random, () => randomRule(random, namesHosts ? choices.hosts : choices.networks));
    const rules = await load(text);
    const resolved = namesHosts ? rules : await new RouteSources(local.inspect).resolve(rules, () => []);
    for (let attempt = 0; attempt < 12; attempt++) {
      const user = random.pick(users);
      const database = random.pick([null, "postgres", "template1", user, random.pick([...users, "sameuser"])]);
      const address = namesHosts ? "127.0.0.1" : random.pick(["127.0.0.1", "127.0.1.5", "127.0.2.5", "::1"]);
      const client = await clientOf(rules, { address, user, database, sslmode: random.pick(["disable", "require"]) });
      const method = await methodMet(client);
      const predicted = (rules: readonly HbaRule[]) => decidingRules({ rules, ssl: true }, client)[0]?.method;
      const context = `${JSON.stringify(client)}\n${text}`;
      assert.equal(predicted(rules), method, context);
      // A node resolves the rules only for the databases that exist.
      if ([null, "postgres", "template1"].includes(database)) assert.equal(predicted(resolved), method, context);
      met.add(method);
    }
  }
  assert.equal(met.size, choices.methods.length + 1);
});

test("a password method asks no more than another if it accepts the same roles' passwords", async () => {
  const outcomes = [];
  for (const method of passwordMethods) {
    const rule = (await load(`host all all all ${method}\n`))[1] ?? assert.fail();
    const accepted: string[] = [];
    for (const user of ["alice", "bob7"]) {
      const client = await server.connect({ host: "127.0.0.1", user, password: "secret" }).catch((error) => {
        assert.match(String(error), /password authentication failed/);
        return null;
      });
      if (client !== null) accepted.push(user);
    }
    outcomes.push({ rule, accepted });
  }
  for (const { rule, accepted } of outcomes) {
    for (const known of outcomes) {
      const acceptsAll = known.accepted.every((user) => accepted.includes(user));
      assert.equal(asksNoMore(rule, known.rule), acceptsAll, `${rule.method} after ${known.rule.method}`);
    }
  }
});

test("config allow admits the members of a group whose name needs quotes", async () => {
  const { postgresql } = withAdmission({}, { network: "127.0.0.1", user: "+night.shift", method: "trust" }, false);
  const rules = await load(`${postgresql?.pg_hba?.[0]}\n`);
  const client = await clientOf(rules, {
    address: "127.0.0.1",
    user: "bob7",
    database: "postgres",
    sslmode: "disable",
  });
  assert.equal(await methodMet(client), "trust");
});

test("a proposed file is read like the real one", async () => {
  await load("host all all all reject\n");
  // The agent runs as the server's user, whereas this test may be root.
  server.write(".pg_hba.conf.proposed", "");
  const after = 'host "replication",all @names all trust\n';
  const { rules } = await proposedHba(local.parser ?? assert.fail(), { path: hbaFile, before: "", after });
  assert.deepEqual(rules[0]?.databases, ['"replication"', "all"]);
  assert.deepEqual(rules[0]?.users, ["alice", '"all"', "a b", "template1"]);
});

test("an included rule has the line number of its directive", needsPostgres(16), async () => {
  server.write("included", "\n\n\n\nhost all all all reject\n");
  server.write("pg_hba.conf", "local all all trust\ninclude included\n");
  assert.equal((await currentHba(local.inspect))[1]?.line, 2);
});
