import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { type TestContext, test } from "node:test";
import type { LeavingScope } from "../../../../src/cli/features.js";
import { requireLeavable } from "../../../../src/cli/leave/membership.js";
import { deleteSetupFiles } from "../../../../src/cli/leave/own-files.js";
import { foldOwnFiles, moveConfiguration, resetReplication } from "../../../../src/cli/leave/plain-config.js";
import { carriedFromCommandLine, checkDormantRules } from "../../../../src/cli/node/adopt-access.js";
import { turnOffCommands } from "../../../../src/cli/setup/detach-copy.js";
import { obsoleteLists } from "../../../../src/cli/setup/revocation.js";
import { emptyLocalIni } from "../../../../src/features/proxy/cli/directory/files.js";
import { choosePoolers, deleteProxyFiles } from "../../../../src/features/proxy/cli/leaving.js";
import { forgetNodeSettings, withoutLogicalSlots } from "../../../../src/features/restore/cli/setup.js";
import { dormantRules } from "../../../../src/postgres/config/dormant-rules.js";
import { readStartSettings } from "../../../../src/postgres/config/start-settings.js";
import { createAuthority, createRequest, generateKey, issueCertificate } from "../../../../src/transport/pki.js";
import { fakeTerminal } from "../fake-agent.js";

function createNode(t: TestContext, files: Readonly<Record<string, string>>) {
  const pgdata = mkdtempSync(join(tmpdir(), "pg_replica-leaving-"));
  t.after(() => rmSync(pgdata, { recursive: true }));
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(dirname(join(pgdata, name)), { recursive: true });
    writeFileSync(join(pgdata, name), text);
  }
  return { pgdata, bindir: "", configFile: join(pgdata, "postgresql.conf") };
}

test("every setting keeps its value without pg_replica's files, also after a repetition and a move", async (t) => {
  const node = createNode(t, {
    "postgresql.conf": `include_if_exists = 'pg_replica_memory.conf'\nwork_mem = 5MB\nsynchronous_standby_names = 'old'
      archive_cleanup_command = 'clean secret'\ninclude_dir 'conf.d'
      include_if_exists = 'pg_replica.conf'\ninclude_if_exists = 'pg_replica.cluster.conf'\n`,
    "pg_replica_memory.conf": "work_mem = 4MB\nshared_buffers = 1GB\n",
    "conf.d/own.conf": "port = 1\nshared_preload_libraries = 'pg_replica'\njit = off\n",
    "pg_replica.conf": `port = 2\nsynchronous_standby_names = ''\npg_replica.node_id = a\ninclude 'more.conf'
      shared_preload_libraries = 'auto_explain, pg_replica'\n`,
    "more.conf": "cluster_name = 'Köln''s'\n",
    "pg_replica.cluster.conf": "archive_command = 'push secret'\nrestore_command = 'get'\n",
    "postgresql.auto.conf": `restore_command = 'mine'\nsynchronous_standby_names = 'ANY 1 (pg_replica_2)'
      pg_replica.required_standbys = 1\nprimary_slot_name = 'pg_replica_1_2_3'
      primary_conninfo = 'host=b application_name=pg_replica_1'\n`,
    "pg_hba.conf": "# pg_replica: begin of managed lines\nlocal all all peer\n# pg_replica: end of managed lines\n",
    "pg_ident.conf": "include 'maps'\n",
    "etc/start.conf": "",
  });
  const { pgdata } = node;
  for (let run = 0; run < 2; run++) {
    resetReplication(pgdata, "a", { role: "standby", upstream: null, login: "" });
    await foldOwnFiles(node);
  }
  const configFile = join(pgdata, "etc/postgresql.conf");
  await moveConfiguration(node, configFile);
  const { primary_conninfo, ...values } = Object.fromEntries((await readStartSettings({ pgdata, configFile })).values);
  assert.match(primary_conninfo ?? "", /application_name='?a\b/);
  assert.deepEqual(values, {
    archive_cleanup_command: "clean secret",
    archive_command: "push secret",
    cluster_name: "Köln's",
    data_directory: pgdata,
    hba_file: join(pgdata, "etc/pg_hba.conf"),
    ident_file: join(pgdata, "pg_ident.conf"),
    jit: "off",
    port: "2",
    restore_command: "mine",
    shared_buffers: "1GB",
    shared_preload_libraries: "auto_explain",
    synchronous_standby_names: "",
    work_mem: "5MB",
  });
  assert.doesNotMatch(readFileSync(configFile, "utf8"), /secret/);
  assert.equal(readFileSync(join(pgdata, "etc/pg_hba.conf"), "utf8"), "local all all peer\n");
  assert.deepEqual(readdirSync(pgdata).sort(), ["conf.d", "etc", "more.conf", "pg_ident.conf", "postgresql.auto.conf"]);
});

test("access rules that the network or TLS brings into effect are found, without their options", async (t) => {
  const hba = `local all all trust\nhost all all 127.0.0.1/32 trust\nhost all "a b", c 10.0.0.0 255.0.0.0 trust
    host all all samenet ldap ldapbindpasswd=secret\nhostssl all all ::1/128 trust\nhostnossl all bob all reject\n`;
  const path = join(createNode(t, { hba }).pgdata, "hba");
  assert.deepEqual(await dormantRules(path, 15, { toNetwork: true, toTls: false }), [
    { text: 'host all "a b",c 10.0.0.0 255.0.0.0 trust', isUnsafe: true },
    { text: "host all all samenet ldap", isUnsafe: false },
  ]);
  assert.deepEqual(await dormantRules(path, 15, { toNetwork: false, toTls: true }), [
    { text: "hostssl all all ::1/128 trust", isUnsafe: true },
    { text: "hostnossl all bob all reject", isUnsafe: true },
  ]);
});

test("an entry that trusts other hosts is found however it is written", async (t) => {
  const unsafeIn = async (hba: string, major = 16) => {
    const { pgdata } = createNode(t, {
      hba,
      "more/a.conf": "include ../hba\nhost all all all trust\n",
      method: "trust",
    });
    const rules = await dormantRules(join(pgdata, "hba"), major, { toNetwork: true, toTls: false });
    return rules.some(({ isUnsafe }) => isUnsafe);
  };
  for (const hba of [
    "host all all all trust#for now",
    '"host" all all all "trust"',
    "host all all \\\n  all trust",
    "host all all 127.0.0.1 0.0.0.0 trust",
    "host all all all @method",
    "include_dir more",
  ])
    assert(await unsafeIn(hba), hba);
  const afterBackslash = "# C:\\\nhost all all all trust";
  assert.deepEqual([await unsafeIn(afterBackslash, 13), await unsafeIn(afterBackslash, 14)], [true, false]);
});

test("adoption takes the settings of the server's command line into account", async (t) => {
  const node = createNode(t, {
    "postgresql.conf": "",
    "postmaster.opts": 'postgres "-h" "10.0.0.1" "-c" "ssl_crl_file=list" "-c" "work_mem=1MB"\n',
    "pg_hba.conf": "host all all all trust\n",
  });
  assert.deepEqual(carriedFromCommandLine(node.pgdata), {
    listen_addresses: "10.0.0.1",
    ssl_crl_file: "list",
    work_mem: "1MB",
  });
  assert.deepEqual(await checkDormantRules(node, {}), []);
  rmSync(join(node.pgdata, "postmaster.opts"));
  await assert.rejects(checkDormantRules(node, {}), /would admit clients/);
  assert.deepEqual(await checkDormantRules(node, { listen_addresses: "10.0.0.1" }), []);
});

test("adoption does not keep the options of a start by pg_upgrade or for maintenance", (t) => {
  const carried = (options: string) =>
    carriedFromCommandLine(createNode(t, { "postmaster.opts": `postgres ${options}\n` }).pgdata);
  assert.deepEqual(carried('"-p" "50432" "-b" "-c" "listen_addresses=" "-c" "unix_socket_permissions=0700"'), {});
  assert.deepEqual(carried('"-c" "listen_addresses=" "-c" "hba_file=/etc/hba"'), { hba_file: "/etc/hba" });
  assert.deepEqual(carried('"-c" "fsync=off" "-c" "primary_conninfo=host=x" "--config-file=/etc/x"'), {});
});

test("only the files of setup are deleted from its directory, which goes if that leaves it empty", (t) => {
  const names = ["setup.json", ".setup.json.tmp", "node.env", "log.txt", "pgpass", "witness.env"];
  const { pgdata } = createNode(t, Object.fromEntries(names.map((name) => [`etc/${name}`, ""])));
  const directory = join(pgdata, "etc");
  deleteSetupFiles(false, directory);
  assert.deepEqual(readdirSync(directory).sort(), ["pgpass", "witness.env"]);
  rmSync(join(directory, "pgpass"));
  deleteSetupFiles(true, directory);
  assert.equal(existsSync(directory), false);
});

test("the variables from Patroni's unit are kept, unless there are none", (t) => {
  const { pgdata } = createNode(t, {
    "some/patroni.env": 'WALG_S3_PREFIX="s3://wal"\n',
    "none/patroni.env": "# None\n",
  });
  for (const name of ["some", "none"]) deleteSetupFiles(false, join(pgdata, name));
  assert.deepEqual(readdirSync(pgdata, { recursive: true }), ["some", "some/patroni.env"]);
});

test("a witness that setup did not create cannot leave, and neither can a node whose volume is missing", (t) => {
  const { pgdata } = createNode(t, {});
  assert.throws(() => requireLeavable({ pgdata, isWitness: true }, false), /not created by setup/);
  assert.throws(() => requireLeavable({ pgdata, isWitness: false }, true), /is empty/);
  requireLeavable({ pgdata, isWitness: true }, true);
});

test("the proxies' directory keeps the operator's settings and keys, and goes if it has none", (t) => {
  const names = ["proxy.json", "follow.json", "userlist.txt", "pooler.key", "read-clients.map", "local.ini", "my.key"];
  const { pgdata } = createNode(t, Object.fromEntries(names.map((name) => [`proxy/${name}`, "text"])));
  const directory = join(pgdata, "proxy");
  deleteProxyFiles(directory);
  assert.deepEqual(readdirSync(directory).sort(), ["local.ini", "my.key"]);
  rmSync(join(directory, "my.key"));
  writeFileSync(join(directory, "local.ini"), emptyLocalIni);
  deleteProxyFiles(directory);
  assert.equal(existsSync(directory), false);
});

test("only the proxies of the cluster that is being left are removed", () => {
  const poolers = [
    { port: 6432, agents: ["a:8008", "b:8008"] },
    { port: 6433, agents: ["b:8008"] },
    { port: 6434, agents: ["a:8009"] },
  ];
  const ports = (scope: LeavingScope, installed = poolers) => choosePoolers(installed, scope).map(({ port }) => port);
  assert.deepEqual(ports({ agents: ["b:8008"] }), [6432, 6433]);
  assert.deepEqual(ports({ agents: [] }), []);
  assert.deepEqual(ports({ agents: null }, poolers.slice(0, 2)), [6432, 6433]);
  assert.throws(() => ports({ agents: null }), /6432, 6433, 6434 follow different clusters/);
  assert.deepEqual(ports({ agents: null, pooledPort: 6434 }), [6434]);
  assert.throws(() => ports({ agents: null, pooledPort: 6435 }), /no proxies .* 6435/);
});

test("a restored database keeps a revocation list that fits the new CA, and turns off one that is missing", async (t) => {
  const node = createNode(t, {
    "postgresql.conf": "ssl = on\nssl_ca_file = 'old.crt'\nssl_crl_file = 'list'\n",
    "ca.key": generateKey(),
    config: "[ca]\ndefault_ca = c\n[c]\ndatabase = index\ndefault_md = sha256\ndefault_crl_days = 30\n",
    index: "",
  });
  const { pgdata } = node;
  const files = { ca: join(pgdata, "ca.crt"), caKey: join(pgdata, "ca.key"), cert: join(pgdata, "node.crt") };
  writeFileSync(files.ca, await createAuthority(files.caKey));
  const request = await createRequest(files.caKey);
  writeFileSync(files.cert, await issueCertificate(files, request, { name: "a", host: "a" }));
  forgetNodeSettings(pgdata);
  assert.deepEqual(await obsoleteLists({ ...node, set: {} }, files), { ssl_crl_file: "" });
  const args = "ca -config config -cert ca.crt -keyfile ca.key -gencrl -out list".split(" ");
  execFileSync("openssl", args, { cwd: pgdata, stdio: "pipe" });
  assert.deepEqual(await obsoleteLists({ ...node, set: {} }, files), {});
  assert.equal((await readStartSettings(node)).values.get("ssl_crl_file"), "list");
});

const cronCases = [
  ["pg_cron with its defaults", "shared_preload_libraries = 'pg_replica, pg_cron'", "", "off"],
  ["pg_cron named by its file", `shared_preload_libraries = '"$libdir/pg_cron.so"'`, "", "off"],
  ["jobs turned on by ALTER SYSTEM", "shared_preload_libraries = pg_cron", "cron.launch_active_jobs = on", "off"],
  ["no pg_cron", "shared_preload_libraries = pg_replica", "", undefined],
] as const;

for (const [what, main, automatic, expected] of cronCases) {
  test(`a copy with ${what} has ${expected ?? "no setting"} for cron.launch_active_jobs`, async (t) => {
    const server = createNode(t, { "postgresql.conf": `${main}\n`, "postgresql.auto.conf": `${automatic}\n` });
    const read = async () => (await readStartSettings(server)).values;
    await turnOffCommands({ ...server, settings: await read() }, fakeTerminal());
    assert.equal((await read()).get("cron.launch_active_jobs"), expected);
  });
}

test("a cluster that is restored from a backup declares no logical slot until the operator does", () => {
  const backup = { type: "physical" } as const;
  const slots = { backup, feed: { type: "logical", database: "app", plugin: "pgoutput" } } as const;
  const notes: string[] = [];
  const terminal = { ...fakeTerminal(), note: (text: string) => void notes.push(text) };
  assert.deepEqual(withoutLogicalSlots({ slots }, terminal), { slots: { backup } });
  assert.match(notes.join(), /config set slots.feed.type=logical slots.feed.database=app slots.feed.plugin=pgoutput$/);
});
