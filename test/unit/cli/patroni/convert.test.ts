import assert from "node:assert/strict";
import { test } from "node:test";
import { convertPatroni } from "../../../../src/cli/patroni/convert.js";
import { parseSource } from "../../../../src/cli/patroni/source.js";

const convert = (...files: Array<string | Buffer>) =>
  convertPatroni(files.map((content, index) => parseSource(`file${index}`, Buffer.from(content))));

const dynamic = `
ttl: 30
loop_wait: 10
maximum_lag_on_failover: 1048576
synchronous_mode: yes
postgresql:
  parameters:
    max_connections: 200
    wal_level: hot_standby
    wal_keep_segments: 64
    log_file_mode: 0640
    jit: off
    TimeZone: UTC
    work_mem: 4MB
  recovery_conf: {restore_command: 'fetch %f "%p"'}
  pg_hba: [host all all 10.0.0.0/8 md5]
slots:
  backup:
  cdc: {database: app, plugin: pgoutput}
  b: {type: physical}
`;

const local = (name: string, more = "") => `
scope: prod
name: ${name}
restapi: {listen: "0.0.0.0:8009"}
etcd3: {host: etcd, password: hunter2}
bootstrap: {dcs: {ttl: 20}}
postgresql:
  listen: "*:5433"
  connect_address: ${name}.example:5433
  data_dir: /data
  authentication: {replication: {username: repl, password: hunter2}}
  parameters:
    max_connections: 50
    log_directory: /log
${more}`;

test("the dynamic configuration and the nodes' files are merged with Patroni's precedence", () => {
  const own =
    "    work_mem: 64MB\n  pg_hba: [local all all peer]\ntags: {nosync: true, nofailover: false, failover_priority: 2}";
  assert.deepEqual(JSON.parse(JSON.stringify(convert(local("a"), dynamic, local("B", own)).document)), {
    name: "prod",
    postgresql: {
      parameters: {
        max_connections: "200",
        wal_level: "replica",
        wal_keep_size: "1024MB",
        log_file_mode: "0640",
        jit: "off",
        timezone: "UTC",
        work_mem: "4MB",
        restore_command: 'fetch %f "%p"',
        log_directory: "/log",
        "pg_replica.failover_timeout_ms": "30s",
        "pg_replica.maximum_lag_on_failover": "1024kB",
        "pg_replica.synchronous": "quorum",
      },
    },
    nodes: {
      a: { pg_hba: ["host all all 10.0.0.0/8 md5"] },
      b: {
        parameters: { work_mem: "64MB", "pg_replica.tags": "nosync, failover_priority=101" },
        pg_hba: ["local all all peer"],
      },
    },
    slots: { backup: { type: "physical" }, cdc: { type: "logical", database: "app", plugin: "pgoutput" } },
  });
});

test("a node with its own hba_file does not get the shared rules", () => {
  const { document } = convert(dynamic, local("a"), local("b", "    hba_file: /etc/strict.conf"));
  assert.deepEqual(document.nodes?.a?.pg_hba, ["host all all 10.0.0.0/8 md5"]);
  assert.deepEqual([document.postgresql?.pg_hba, document.nodes?.b?.pg_hba], [undefined, undefined]);
});

test("every key that is not converted is listed, without its value", () => {
  const { unmapped, ...rest } = convert(
    dynamic,
    local("b", "    port: 1\ntags: {nosync: maybe, dc: x}\nfuture: {key: 1}"),
  );
  assert.deepEqual(
    unmapped.map(({ path }) => path),
    [
      "loop_wait",
      "slots.b",
      "etcd3",
      "bootstrap.dcs",
      "postgresql.authentication.replication.password",
      ...["postgresql.parameters.max_connections", "postgresql.parameters.port", "tags.nosync", "future.key"],
    ],
  );
  assert.doesNotMatch(JSON.stringify([unmapped, rest, ...rest.options]), /hunter2/);
});

const tagCases: ReadonlyArray<readonly [patroni: string, converted: string | undefined, reason?: RegExp]> = [
  ["sync_priority: 0", "nosync"],
  ["sync_priority: -1, nosync: true", "nosync"],
  ["sync_priority: 1, nostream: false", undefined],
  ["sync_priority: 5", undefined, /^tags\.sync_priority: in quorum mode the fastest standbys confirm/],
  ["sync_priority: high", undefined, /^tags\.sync_priority: invalid value$/],
  ["sync_priority: 0, nosync: false", undefined, /^tags\.sync_priority: .* contradicts nosync$/],
  ["sync_priority: 5, nosync: true", "nosync", /^tags\.sync_priority: .* contradicts nosync$/],
  ["failover_priority: 0, nofailover: false", undefined, /^tags\.failover_priority: .* contradicts nofailover$/],
  [
    "nostream: true, nofailover: true",
    "nofailover, nosync",
    /^tags\.nostream: every member streams.*--restore-command/,
  ],
];
for (const [tags, converted, reason = /^$/] of tagCases) {
  test(`the tags {${tags}} become ${converted ?? "no tag"}`, () => {
    const { document, unmapped } = convert(local("a", `tags: {${tags}}`));
    assert.equal(document.nodes?.a?.parameters?.["pg_replica.tags"], converted);
    const report = unmapped.filter(({ path }) => path.startsWith("tags")).map((one) => `${one.path}: ${one.reason}`);
    assert.match(report.join("\n"), reason);
  });
}

test("a single patroni.yml uses bootstrap.dcs, and its replay delay stays with its node", () => {
  const { document, notes } = convert(local("a", "  recovery_conf: {recovery_min_apply_delay: 1h}"));
  assert.equal(document.postgresql?.parameters?.["pg_replica.failover_timeout_ms"], "20s");
  assert.equal(document.nodes?.a?.parameters?.recovery_min_apply_delay, "1h");
  assert.match(notes.join(), /patronictl show-config/);
});

test("a node's addresses and paths become options for init and join", () => {
  assert.deepEqual(convert(local("a"), local("b")).options.get("b"), [
    ...["-D", "/data", "--node-id", "b", "--peers", "a=a.example,b=b.example", "--listen-addresses", "*"],
    ...["--http-port", "8009", "--advertise-dsn", "host=b.example port=5433 user=postgres dbname=postgres"],
    ...["--replication-user", "repl"],
  ]);
});

test("line endings, byte order marks, repeated keys and merge keys do not change the result", () => {
  const variants = [
    `\uFEFF---${dynamic.replaceAll("\n", "\r\n")}`,
    `# saved with CR alone${dynamic}`.replaceAll("\n", "\r"),
    `ttl: 99${dynamic}`,
    dynamic.replace("ttl: 30", "<<: {ttl: '30'}"),
  ];
  for (const variant of variants) assert.deepEqual(convert(variant), convert(dynamic));
});

test("unusable input is rejected with its cause", () => {
  assert.throws(() => convert("ttl: 1\npostgresql:\n\tx: 1"), /tab .* line 3/);
  assert.throws(() => convert("ttl: 1\nlisten: *:5432"), /alias/);
  assert.throws(() => convert(Buffer.from("scope: b\xfcro", "latin1")), /not valid UTF-8/);
  for (const text of [dynamic, `\uFEFF${dynamic}`])
    assert.throws(() => convert(Buffer.from(text, "utf16le")), /not valid UTF-8/);
  for (const text of ["", "port = 5432", "- a"]) assert.throws(() => convert(text), /not a Patroni configuration/);
  assert.throws(() => convert("```yaml\nttl: 1\n```"), /invalid YAML at line 1/);
  assert.throws(() => convert(dynamic, dynamic), /both .* contain a dynamic configuration/);
  assert.throws(() => convert(local("a"), local("A")), /describe node "a"/);
  assert.throws(() => convert(local("a"), local("b", "scope: test")), /different clusters/);
});

test("synchronous mode keeps its copies, and a fixed standby becomes every eligible one", () => {
  const nodes = [local("a"), local("b"), local("c")];
  const rules = (settings: string, files = nodes) => ({ ...convert(settings, ...files).document.quorum });
  assert.deepEqual(rules("synchronous_mode: true"), { acks: 2 });
  assert.match(convert("synchronous_mode: true", ...nodes).notes.join(), /\/sync.*config unset quorum\.acks/);
  assert.deepEqual(rules("synchronous_mode: quorum"), {});
  assert.deepEqual(rules("synchronous_mode: quorum\nsynchronous_node_count: 5"), { acks: 2 });
  assert.deepEqual(rules("synchronous_mode: true\nsynchronous_node_count: 2", []), { acks: 2 });
  assert.deepEqual(rules("synchronous_mode: false\nsynchronous_mode_strict: true"), {});
  for (const last of ["tags: {nosync: true}", "tags: {failover_priority: 0}", "    recovery_min_apply_delay: 1h"]) {
    const files = [local("a"), local("b"), local("c", last)];
    assert.deepEqual(rules("synchronous_mode: true\nsynchronous_mode_strict: true", files), { strict: true }, last);
  }
});

const settingsOf = (file: string) =>
  (convert(file).options.get("a") ?? []).filter((word) => word.includes("pg_replica."));

test("tags, also custom ones, apply from a node's first start", () => {
  const file = local("a", "tags: {nofailover: true, zone: North, ssd: yes, 'bad name': x, rack: 'a, nosync'}");
  assert.deepEqual(settingsOf(file), ["pg_replica.tags=nofailover, tag_zone=North, tag_ssd=true"]);
  const lost = convert(file).unmapped.filter(({ path }) => path.startsWith("tags."));
  assert.deepEqual(
    lost.map(({ path }) => path),
    ["tags.bad name", "tags.rack"],
  );
});

test("the REST API keeps its certificate, and a client certificate gains no power", () => {
  const https = (more: string) =>
    settingsOf(`name: a\nscope: s\nrestapi: {certfile: /api.crt, cafile: /ca.crt, ${more}}`)
      .join(" ")
      .replaceAll("pg_replica.http_", "");
  assert.equal(https("keyfile: /api.key"), "tls_cert_file=/api.crt tls_key_file=/api.key");
  const own = "tls_cert_file=/api.crt tls_key_file=/api.crt";
  assert.equal(https("verify_client: optional"), `${own} tls_ca_file=/ca.crt`);
  assert.equal(https("verify_client: required"), `${own} tls_ca_file=/ca.crt protect_reads=on`);
  assert.equal(https("verify_client: required, authentication: {username: u, password: p}"), `${own} protect_reads=on`);
});
