// A proxy follows only its own cluster, through rotations and a restore.
// @postgres installed
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { parseEnv } from "node:util";
import { parse as parseYaml } from "yaml";
import { isolation } from "../../lab/cuts.js";
import { Machine, withMachines } from "../../lab/machines.js";
import { Network } from "../../lab/network.js";

const directory = "/var/lib/pg_replica-proxy";
const pooledUrl = "postgresql://app@127.0.0.1:6432/postgres";
const stopProxies = `pids=$(cat /run/pg_replica-*6432*.pid); kill $pids
  for pid in $pids; do while kill -0 $pid 2> /dev/null; do sleep 0.1; done; done`;

/** Takes the ports of a stopped node. It names itself as a newer primary, and asks each login for its password in clear text. */
const impostor = (host: string) => `
const { appendFileSync, readFileSync } = require("fs"), net = require("net"), tls = require("tls");
const note = (text) => appendFileSync("/tmp/heard", text + "\\n");
const route = JSON.stringify({ revision: "x", token: { term: 999, index: 999 }, applied: 999, fromHolder: true, status: "open",
  primary: { name: "impostor", host: "${host}", port: 5432 }, agents: ["http://${host}:9999"] });
const secure = (socket) => new tls.TLSSocket(socket, { isServer: true, key: readFileSync("/tmp/key"), cert: readFileSync("/tmp/crt") })
  .on("error", () => {});
const answer = (socket) => socket.on("data", (data) => {
  note(data);
  socket.write("HTTP/1.1 200 OK\\r\\nContent-Length: " + route.length + "\\r\\n\\r\\n" + route);
});
let count = 0;
net.createServer((socket) => {
  note("HTTP connection " + ++count);
  answer(count % 2 ? secure(socket) : socket.on("error", () => {}));
}).listen(8008);
net.createServer((socket) => socket.on("error", () => {}).once("data", () => socket.write("S", () => {
  const session = secure(socket).on("data", (data) => {
    note(data);
    session.write("R\\0\\0\\0\\x08\\0\\0\\0\\x03");
  });
}))).listen(5432);`;

withMachines("a proxy's trust in its cluster", () => {
  let network: Network;
  let node: Machine, web: Machine, plainWeb: Machine;
  let firstToken: string;
  let url: string;

  const newToken = () => node.run("pg_replica proxy token --user app 2>/dev/null");
  /** As a cluster without TLS would have made it. */
  const withoutCa = (token: string) => {
    const [prefix, body = ""] = token.split(".");
    const fields = { ...JSON.parse(Buffer.from(body, "base64url").toString()), trust: undefined };
    return `${prefix}.${Buffer.from(JSON.stringify(fields)).toString("base64url")}`;
  };
  const psql = (target: string, sql = "SELECT 'answered'") =>
    `runuser -u nobody -- env PGPASSWORD=secret PGCONNECT_TIMEOUT=10 psql -XAt '${target}' -c "${sql}"`;
  const expectBothAddresses = async (machine: Machine) => {
    for (const target of [url, url.replace(":5000", ":6432")]) await machine.waitForCommand(psql(target), /^answered$/);
  };
  const expectCurrentCa = async (machine: Machine) => {
    const ca = await node.run("cat /var/lib/pg_replica/ca.crt");
    await machine.waitForCommand(`echo '${ca}' | cat - ${directory}/pooler.crt | cmp - ${directory}.public/ca.crt`);
  };

  after(() => {
    for (const machine of [node, web, plainWeb]) machine?.destroy();
    network?.close();
  });

  test("any user can connect with the printed URL, which verifies the server", async () => {
    network = await Network.create(["node", "web", "plain"]);
    const boot = (name: string) => Machine.boot(network, name);
    [node, web, plainWeb] = await Promise.all([boot("node"), boot("web"), boot("plain")]);
    await node.run("apt-get install pg-replica");
    await node.run("pg_replica setup --yes --node-id db1 --set pg_replica.failover_timeout_ms=10000");
    await node.sql("CREATE ROLE app LOGIN PASSWORD 'secret'; CREATE TABLE writes (); GRANT ALL ON writes TO app");
    await node.run("pg_replica config allow samenet --ssl --user app --yes");
    for (const machine of [web, plainWeb]) await machine.run("apt-get install pg-replica-proxy");
    firstToken = await newToken();
    const summary = await web.run(`umask 077; echo ${firstToken} | pg_replica proxy setup --token-file -`);
    url = /postgresql:\S+/.exec(summary)?.[0] ?? assert.fail(summary);
    assert.match(url, /sslmode=verify-full/);
    await expectBothAddresses(web);
    const asJson = async (option = "") =>
      JSON.parse(await web.run(`pg_replica proxy setup --format json ${option} 2> /dev/null`));
    assert.deepEqual(await asJson(), { changed: false, url, verified_url: url });
    assert.equal((await asJson("--dry-run")).url, url);
    assert.doesNotMatch(await node.run("pg_replica doctor || true"), /plain HTTP|pooler/);
  });

  test("that URL stays as it is in a unit, a .env file, an INI file, YAML and a shell", async () => {
    const unit = `[Service]\nEnvironment=DATABASE_URL=${url}\nExecStart=/bin/true`;
    await web.run(`echo '${unit}' > /tmp/shop.service`);
    const loaded = await web.run("SYSTEMD_LOG_LEVEL=debug systemd-analyze verify --man=no /tmp/shop.service 2>&1");
    assert.equal(/Environment: DATABASE_URL=(.*)/.exec(loaded)?.[1], url);
    assert.deepEqual({ ...parseEnv(`DATABASE_URL=${url}`) }, { DATABASE_URL: url });
    const readIni = 'import configparser as c; p = c.ConfigParser(); p.read("/tmp/shop.ini"); print(p["db"]["url"])';
    assert.equal(await web.run(`echo '[db]\nurl = ${url}' > /tmp/shop.ini; /usr/bin/python3 -c '${readIni}'`), url);
    assert.deepEqual(parseYaml(`url: ${url}`), { url });
    assert.equal(await web.run(`DATABASE_URL="${url}" printenv DATABASE_URL`), url);
  });

  test("that URL is told why there is no primary, also if its driver has read the CA file before", async () => {
    await web.run(`cp ${directory}.public/ca.crt /tmp/ca.crt`);
    const heal = await network.cut(isolation("web", ["node"]));
    try {
      await web.waitForCommand("cat /var/log/pg_replica-proxy.log", /refusing the clients/);
      for (const one of [url, url.replace(/sslrootcert=.*/, "sslrootcert=/tmp/ca.crt")])
        await web.waitForCommand(`! ${psql(one)} 2>&1`, /FATAL: +no primary is known/);
    } finally {
      await heal();
    }
    await expectBothAddresses(web);
    await expectCurrentCa(web);
  });

  test("a proxy whose token has no CA changes to TLS by itself", async () => {
    await plainWeb.run(`echo ${withoutCa(firstToken)} | pg_replica proxy setup --token-file -`);
    await plainWeb.waitForCommand("cat /var/log/pg_replica-proxy.log", /changed to TLS/);
    await node.waitForCommand("pg_replica doctor --format json 2> /dev/null | grep -c plain_proxies || true", /^0$/);
    const settings = `runuser -u postgres -- psql -XAt -h ${directory} -p 6432 -U pgbouncer pgbouncer -c 'SHOW CONFIG'`;
    await plainWeb.waitForCommand(settings, /^server_tls_sslmode\|verify-ca/m);
    await plainWeb.run(psql(pooledUrl));
    plainWeb.destroy();
  });

  test("a token without a CA does not take a proxy back to plain HTTP", async () => {
    await web.run(`echo ${withoutCa(await newToken())} | pg_replica proxy setup --token-file - --no-start`);
    assert.match(await web.run(`cat ${directory}/follow.json`), /"trust":/);
    await web.run("pg_replica proxy setup");
    await expectBothAddresses(web);
  });

  test("the help leads to the key that no host uses any more", async () => {
    const command =
      /"(pg_replica proxy revoke) ID"/.exec(await node.run("pg_replica proxy --help"))?.[1] ?? assert.fail();
    const keys = /[0-9a-f]{12} \(no proxy is connected\), \w+ \(used by web:6432\)/;
    await node.waitForCommand(`! ${command}`, keys);
    assert.match(await node.run(command, { status: 2 }), keys);
  });

  test("PgBouncer stops verifying a single node for as long as that has a certificate from another CA", async () => {
    const mode = `grep -c verify-ca ${directory}/version.ini || true`;
    await node.run(`cd /var/lib/postgresql; runuser -u postgres -- openssl req -x509 -newkey ec -nodes -subj /CN=db \
      -pkeyopt ec_paramgen_curve:prime256v1 -keyout own.key -out own.crt`);
    await node.sql(`ALTER SYSTEM SET ssl_cert_file = '/var/lib/postgresql/own.crt';
      ALTER SYSTEM SET ssl_key_file = '/var/lib/postgresql/own.key'; SELECT pg_reload_conf()`);
    await web.waitForCommand(mode, /^0$/);
    await web.waitForCommand(psql(pooledUrl), /^answered$/);
    await node.sql("ALTER SYSTEM RESET ssl_cert_file; ALTER SYSTEM RESET ssl_key_file; SELECT pg_reload_conf()");
    await web.waitForCommand(mode, /^1$/);
    await expectBothAddresses(web);
  });

  test("a rotation of the CA fails no write, although PgBouncer logs in for each", async () => {
    await web.run(`echo 'server_lifetime = 0' >> ${directory}/local.ini; kill -HUP $(cat ${directory}/pgbouncer.pid)
      (until [ -e /run/stop ]; do ${psql(pooledUrl, "INSERT INTO writes DEFAULT VALUES")} || true; done; echo ended) &> /run/writes &`);
    await web.waitForCommand("cat /run/writes", /INSERT/);
    await node.run("pg_replica rotate ca --confirm --yes");
    await expectCurrentCa(web);
    await web.run("touch /run/stop");
    await web.waitForCommand("cat /run/writes", /ended$/);
    assert.equal(await web.run("grep -vx 'INSERT 0 1' /run/writes"), "ended");
    await expectBothAddresses(web);
  });

  test("a proxy that was off during two rotations follows, and so does one with the first token", async () => {
    await web.run(stopProxies);
    await node.run("pg_replica rotate all --confirm --yes; pg_replica rotate ca --confirm --yes");
    await web.run("pg_replica proxy setup");
    await expectBothAddresses(web);
    await web.run(`pg_replica leave --yes; test ! -e ${directory}.public; rm -r ${directory}`);
    await web.run(`echo ${firstToken} | pg_replica proxy setup --token-file -`);
    await expectCurrentCa(web);
    await expectBothAddresses(web);
  });

  test("a proxy follows a restore to a time before a rotation", async () => {
    await node.run("install -d -o postgres /var/lib/backups; pg_replica backup setup --repo /var/lib/backups --yes");
    await node.sql("SELECT pg_create_restore_point('before'); DROP TABLE writes");
    await node.run("pg_replica rotate ca --confirm --yes; pg_replica restore --to before --yes");
    for (const target of [url, pooledUrl]) await web.waitForCommand(psql(target, "TABLE writes"));
  });

  test("a local user of the stopped node gets neither the key, nor a password, nor the proxy's members", async () => {
    const saved = await web.run(`cat ${directory}/follow.json`);
    // A controller that finds the port closed in between would keep PgBouncer from the impostor altogether.
    await web.run("pkill -STOP -f '[p]roxy follow'");
    await node.crash();
    await node.run(`cat > /tmp/impostor.cjs <<'END'${impostor(node.address)}\nEND
      runuser -u nobody -- openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=db1 \
        -addext subjectAltName=DNS:db1,IP:${node.address},IP:127.0.0.1 -keyout /tmp/key -out /tmp/crt
      runuser -u nobody -- node /tmp/impostor.cjs &> /tmp/impostor.log &`);
    await node.waitForCommand("ss -Hltn", /:5432 /);
    await web.run(`${psql(pooledUrl)} &> /dev/null &`);
    await web.waitForCommand("cat /var/log/pg_replica-proxy.log", /certificate verify failed/);
    await web.run("pkill -CONT -f '[p]roxy follow'");
    await node.waitForCommand("cat /tmp/heard", /HTTP connection 10/);
    assert.match(await web.run(psql(url), { status: 2 }), /certificate verify failed|timeout expired|no primary/);
    assert.match(await web.run("pg_replica doctor", { status: 2 }), /has not proved that it is a member/);
    assert.doesNotMatch(await node.run("cat /tmp/heard"), /Bearer|[0-9a-f]{64}|secret/);
    assert.equal(await web.run(`cat ${directory}/follow.json`), saved);
  });
});
