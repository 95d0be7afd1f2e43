// A node's journals and notes, and the files of setup. Where a release's writer is part of a running agent or a whole command, the
// value is checked with that release's schema, and written as JSON here.
import { mkdirSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { createAuthority } from "./authority.mjs";

function write(path, text) {
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text, { mode: 0o600 });
}
const writeJson = (path, value) => write(path, `${JSON.stringify(value)}\n`);

function stateDirOf(pgdata) {
  mkdirSync(join(pgdata, "pg_replica"), { recursive: true, mode: 0o700 });
  return join(pgdata, "pg_replica");
}

const layout = { format: 1, major: 15, walDirectory: "/wal", tablespaces: { 16400: "/space" } };
const location = {
  host: "a.example.com",
  addresses: ["192.0.2.1"],
  macs: ["02:00:00:00:00:01"],
  hostname: "a",
  machineId: "m1",
};
const credentials = { secretFile: "/secret", tlsCertFile: "/node.crt", tlsKeyFile: "/node.key", tlsCaFile: "/ca.crt" };

/** One directory for each phase of a rejoin, and one for each ending. */
export async function rejoin(release, root) {
  const source = { node: "b", dsn: "host=b.example.com" };
  const intent = await release.fit("intentSchema@prepare/", {
    format: 1,
    token: "2.40",
    source,
    candidates: [source],
    method: "rewind",
    why: "it has diverged",
    inStandbyCluster: false,
    sourceStartedAt: "1800000000",
    isRequested: true,
    copyNeedsTurn: true,
    copyNeedsChecks: true,
    walMayExpire: true,
    cloneSource: "b",
    nearby: ["b"],
    suspects: ["c"],
    node: "a",
    clusterId: "orders",
    unfinished: "2.30",
    timeline: 3,
    unpromotedOn: 2,
    sharedTimeline: 2,
    systemIdentifier: "7000000000000000001",
    major: 15,
  });
  const writeIntent = (await release.find("writeIntent")) ?? ((dir) => writeJson(join(dir, "rejoin.json"), intent));
  const writePhase = await release.get("writePhase", "writeJournal");
  const hasRecord = release.isAtLeast("0.3.0");
  const journals = {};
  for (const phase of [
    "recover",
    "move-out",
    "ready",
    "rewind",
    ...(hasRecord ? ["apply"] : []),
    "rebuild",
    "move-in",
  ]) {
    const dir = stateDirOf(join(root, phase));
    const moving = phase === "move-in" ? { from: "staging", kept: "given-up" } : { from: null };
    journals[phase] = {
      format: 1,
      ...(release.isAtLeast("0.5.0") && { kind: "rejoin" }),
      phase,
      recovered: true,
      ...moving,
    };
    writePhase(dir, journals[phase]);
  }
  const dir = stateDirOf(join(root, "rewind"));
  writeIntent(dir, intent);
  await release.call("writeLayout", dir, layout);
  const record = hasRecord ? { format: 1, divergence: "0/3000000", sizes: { "base/5/1259": 8192 } } : null;
  if (hasRecord) {
    (await release.get("writeRewindRecord", "writeJournal"))(dir, record);
    await release.call("notePostponed", dir, intent.token, "unclean");
  }
  for (const ending of ["given-up", "unchanged", "complete"]) {
    writeIntent(stateDirOf(join(root, ending)), intent);
    await release.call("leaveNote", stateDirOf(join(root, ending)), ending);
  }
  return { intent, layout, journals, record };
}

/** A lasting copy of diverged WAL, one that may expire, and the note of one that has failed. */
export async function divergedWal(release, root) {
  if (!release.isAtLeast("0.10.0")) return null;
  const [wal, name] = [join(root, "pg_wal"), "000000030000000000000003"];
  write(join(wal, name), "the segment\n");
  await release.replace("writtenSegments", async () => [{ name, startLsn: 0x3000000n, bytes: 1 << 24 }]);
  const DivergedWal = await release.get("DivergedWal");
  const keep = (token, fromLsn, mayExpire) =>
    new DivergedWal(stateDirOf(root)).keep(wal, { token, timeline: 3, fromLsn, mayExpire });
  const lasting = await keep("2.20", "0/3000100", false);
  const expiring = await keep("2.30", "0/3000200", true);
  await release.replace("writtenSegments", () => Promise.reject(new Error("the disk has failed")));
  await keep("2.40", "0/3000300", false).catch(() => undefined);
  return { lasting: lasting.path, expiring: expiring.path };
}

export async function clone(release, root) {
  for (const phase of ["copy", "move-in"]) {
    const dir = stateDirOf(join(root, phase));
    if (release.isAtLeast("0.5.0")) await release.call("writeJournal", dir, { format: 1, kind: "clone", phase });
    else await release.call("writeClonePhase", join(root, phase), phase);
  }
  return {};
}

/** The swap of a restore or upgrade is killed after it has moved out "base", and after it has moved the new one in. */
export async function swap(release, root) {
  if (!release.isAtLeast("0.4.0")) return null;
  const endLsn = "0/4000100";
  await release.replace("cleanShutdownLsn", async () => endLsn);
  for (const [name, lastStep] of Object.entries({ out: /^(retire|move-out):base$/, in: /in:base$/ })) {
    const pgdata = join(root, name);
    const stateDir = stateDirOf(pgdata);
    for (const [directory, text] of [
      [pgdata, "old"],
      [await release.call("stagingDirectory", pgdata), "new"],
    ]) {
      write(join(directory, "PG_VERSION"), "15\n");
      for (const file of ["base/data", "global/data", "postgresql.auto.conf"])
        write(join(directory, file), `# ${text}\n`);
    }
    const killed = new Error("killed");
    const step = (done) => {
      if (lastStep.test(done)) throw killed;
    };
    const error = await release.call("swapData", { pgdata, stateDir, endLsn }, step).catch((error) => error);
    if (error !== killed) throw error instanceof Error ? error : new Error(`the swap has no step ${lastStep}`);
  }
  return { endLsn };
}

export async function majorUpgrade(release, root) {
  if (!release.isAtLeast("0.4.0")) return null;
  const spec = await release.fit(["specSchema@upgrade", "briefSchema"], {
    from: 15,
    to: 17,
    old: { bindir: "/opt/15/bin", configFile: "/etc/postgresql.conf" },
    bindir: "/opt/17/bin",
    superuser: "postgres",
    database: "postgres",
    backupRoles: ["replicator"],
    originsFile: "/origins",
    slots: [{ name: "feed", database: "app", plugin: "pgoutput", isTwoPhase: true, isFailover: false }],
    copiedRelations: ["base/5/1259"],
    staleIndexes: [{ database: "app", name: "by_name", path: "base/5/16500", reason: "its collation has changed" }],
  });
  const stateDir = stateDirOf(root);
  write(join(root, "PG_VERSION"), "15\n");
  write(join(root, "postmaster.opts"), "the last start\n");
  const space = new (await release.get("Workspace@upgrade"))(root);
  await space.create();
  (space.writeSpec ?? space.writeBrief).call(space, spec);
  await release.call("beginChanges", root, space, spec);
  // What pg_upgrade has done when it is killed.
  write(join(root, "postmaster.opts"), "the start by pg_upgrade\n");
  mkdirSync(join(root, "global"));
  const work = {
    operation: 4,
    kind: "majorUpgrade",
    stage: "staged",
    done: { task: "convert", result: { lsn: "0/1" } },
  };
  writeJson(join(stateDir, "staged.json"), await release.fit("workSchema@staging", JSON.stringify(work)));
  return { spec };
}

/** The settings with which a node votes while its server is down. */
async function writeVoteOnlyConfig(release, pgdata, stateDir) {
  const config = await release.fit("configSchema@supervisor-link", {
    nodeId: "a",
    peers: [{ name: "b", host: "b.example.com", port: 7400 }],
    raftPort: 7400,
    listenAddresses: "*",
    httpPort: 8008,
    bootstrap: false,
    synchronous: "quorum",
    isModeSet: true,
    replicationUser: "",
    connectionWaitMs: 1000,
    drainTimeoutMs: 5000,
    unresponsiveTimeoutMs: 20_000,
    crashRecoveryTimeoutMs: 40_000,
    failoverDelayMs: 3000,
    leaseWaitMs: 500,
    hasDefaultLagSize: false,
    restartAfterUpdate: "off",
    preSwitchover: "",
    failoverTimeoutMs: 2000,
    advertiseDsn: "",
    stateDir,
    tags: { nofailover: false, failoverPriority: 50, nosync: true, noloadbalance: false },
    ...credentials,
    httpTokenFile: "/token",
    httpTlsCertFile: "",
    httpTlsKeyFile: "",
    httpTlsCaFile: "",
    httpProtectReads: true,
    logLevel: "info",
    maximumLagOnFailover: 1024,
    walSpaceReserve: 2048,
    onRoleChange: "",
    prePromote: "",
    markerKey: "",
    server: {
      pgdata,
      bindir: "/opt/15/bin",
      port: 5432,
      socketDirectory: "/run/postgresql",
      versionNum: 150010,
      systemIdentifier: "7000000000000000001",
      postmasterPid: 0,
      dataChecksums: true,
      configFile: "/etc/postgresql.conf",
    },
  });
  await (await release.get("saveVoteOnlyConfig", "keepForStandIn"))(config);
  return config;
}

/** What a running node remembers in and beside its data directory. */
export async function notes(release, root) {
  const pgdata = join(root, "data");
  const dir = stateDirOf(pgdata);
  const given = { config: await writeVoteOnlyConfig(release, pgdata, dir) };
  const note = async (since, name, value, save) => {
    if (!release.isAtLeast(since)) return;
    given[name] = await value();
    await save(given[name]);
  };
  const by =
    (writer, ...args) =>
    (value) =>
      release.call(writer, ...args, value);
  const as = (file) => (value) => writeJson(join(dir, file), value);
  const fit = (schema, value) => () => release.fit(schema, value);

  await note("0.1.0", "superseded", () => "node b has replaced the cluster", by("writeSuperseded@storage/", dir));
  const changed = {
    serverRun: "run-1",
    seen: { failoverTimeoutMs: 2000, synchronous: "quorum" },
    changed: ["synchronous"],
    objectors: [2],
  };
  await note("0.1.0", "changed", fit("recordSchema@changed-settings", changed), as("changed-settings"));
  const schedule = {
    inPlace: true,
    timeoutMs: 5000,
    pendingOnly: true,
    role: "primary",
    olderThan: "15.9",
    dueMs: 4e12,
  };
  await note("0.3.0", "schedule", fit("scheduledRestartSchema", schedule), as("scheduled-restart.json"));
  const restart = {
    token: { term: 2, index: 40 },
    awaitedUntilMs: 4e12,
    shutdownLsn: "0/3000100",
    hasUnloggedRows: true,
  };
  await note("0.3.0", "restart", fit("noteSchema@restart-in-place", JSON.stringify(restart)), as("restart.json"));
  const upstream = { dsn: "host=upstream.example.com", slot: "west", restoreCommand: null };
  await note("0.3.0", "upstream", () => upstream, as(await release.find("upstreamFile")));
  await note(
    "0.3.0",
    "untried",
    () => ({ shared_buffers: "1TB" }),
    async (parameters) => {
      const fallback = new (await release.get("StartFallback"))(join(pgdata, "postgresql.conf"));
      await fallback.installing(parameters, () => true, "run-1");
      for (const _ of [1, 2]) await fallback.starting();
    },
  );
  const origins = [
    ["copy", "copy"],
    ["feed", "original"],
  ];
  const store = { readFile: async () => null, writeFile: async (name, text) => write(join(dir, name), text) };
  await note(
    "0.3.0",
    "origins",
    () => origins,
    async () => {
      if (release.isAtLeast("0.4.0"))
        await store.writeFile(await release.get("originsFile"), await release.call("formatOrigins", new Map(origins)));
      else await new (await release.get("LocalSlots"))({ store }).saveOrigins(new Map(origins));
    },
  );
  const volume = {
    id: "16400",
    path: "/space",
    directory: { inode: "12", bornMs: 1000 },
    holdsData: true,
    condition: "stale",
  };
  await note("0.4.0", "volumes", () => [volume], by("writeTablespaceRecords", dir));
  const savedNode = {
    format: 1,
    pgdata,
    name: "a",
    clusterId: "orders",
    stateDir: dir,
    configFile: join(pgdata, "postgresql.conf"),
    addresses: ["b.example.com:7400"],
    credentials,
    layout,
    mounts: { "/wal": "/wal" },
    location,
    files: [
      { kind: "file", path: "pg_replica.conf", mode: 0o600, base64: btoa("pg_replica.node_id = 'a'\n") },
      { kind: "link", path: "server.crt", target: "/node.crt" },
      { kind: "directory", path: "conf.d" },
    ],
  };
  await note("0.4.0", "savedNode", fit("savedNodeSchema", savedNode), by("saveNode"));
  await note("0.5.0", "isRemoved", () => true, by("noteRemoval@storage/", dir));
  const container = { plan: { pgdata, nodeId: "a" }, peers: [{ name: "b" }] };
  await note("0.5.0", "variables", () => ({ POSTGRES_PASSWORD: "example" }), by("recordVariables", container));
  await note("0.6.0", "location", () => location, by("writeLocation", dir));
  await note("0.6.0", "original", () => ({ clusterId: "sales", hosts: ["x", "y"] }), by("addOriginal", pgdata));
  const departure = { role: "standby", upstream: "host=b.example.com", login: "user=postgres" };
  await note("0.7.0", "departure", () => departure, by("saveDeparture", pgdata));
  const subjects = [
    { database: "app", table: "public.orders" },
    { database: "archive", table: null, isDoubt: true, oid: 16401 },
  ];
  await note(
    "0.7.0",
    "differences",
    async () => (await release.fit("recordSchema@compare/", { subjects })).subjects,
    async (known) => (await release.call("comparisonAccess", () => ({ stateDir: dir }))).saveRecord(known),
  );
  const identity = { name: "kubernetes-0123456789ab", account: "account-1" };
  await note("0.10.0", "kubernetes", () => identity, by("recordIdentity@kubernetes", pgdata));
  // As in extension/fence/lost_commits.c.
  const saveRelaxed = ({ term, index }) => write(join(dir, "relaxed-commits"), `${`${term}.${index}`.padEnd(47)}\n`);
  await note("0.10.0", "relaxed", () => ({ term: 2, index: 40 }), saveRelaxed);
  return given;
}

export async function setup(release, root) {
  if (!release.isAtLeast("0.3.0")) return null;
  const plan = await release.fit("planSchema@layout", {
    role: "first",
    nodeId: "a",
    site: "east",
    address: "a.example.com",
    port: 5432,
    raftPort: 7400,
    httpPort: 8008,
    pgdata: "/data",
    bindir: "/opt/15/bin",
    configFile: "/etc/postgresql.conf",
    adopt: true,
    superuser: "admin",
    restored: true,
    debianCluster: "15/main",
    name: "orders",
    set: { work_mem: "8MB" },
    initdb: { locale: "C" },
    waldir: "/wal",
    memorySizing: false,
    tokenId: "token-1",
    isCreated: true,
  });
  mkdirSync(join(root, "etc/pg_replica"), { recursive: true });
  await release.call("savePlan", plan);
  const environment = { PGDATA: '/my "data" of $USER', PG_REPLICA_BINDIR: "/opt/15/bin" };
  write(await release.get("nodeEnvironmentFile"), await release.call("formatEnvironment", environment));
  const facts = await release.fit("clusterFactsSchema", {
    replicationUser: "replicator",
    superuser: "admin",
    database: "app",
    issuesCertificates: true,
    peers: [{ name: "b", address: "b.example.com:7400" }],
  });
  writeJson((await release.get("credentialFiles")).cluster, facts);
  // Three CAs, each of which has replaced the one before.
  const authorities = [await createAuthority(release)];
  if (release.isAtLeast("0.9.0"))
    for (const _ of [1, 2]) authorities.push(await createAuthority(release, authorities.at(-1)));
  write((await release.get("credentialFiles")).ca, authorities.at(-1).certificate);
  return { plan, environment, facts, formerCa: authorities.at(-3)?.certificate };
}

/** `setup --from-patroni` is killed when it has barred Patroni. */
export async function patroniMove(release, root) {
  if (!release.isAtLeast("0.10.0")) return null;
  const member = (name, isPrimary) => {
    const host = `${name}.example.com`;
    return { name: `pg-${name}`, nodeId: name, url: `https://${host}:8008`, host, port: 5432, isPrimary };
  };
  const variables = { AWS_SECRET_ACCESS_KEY: 'not a "key" of $USER' };
  const plan = await release.fit("planSchema@layout", {
    role: "first",
    nodeId: "a",
    address: "a.example.com",
    port: 5432,
    raftPort: 7400,
    httpPort: 8008,
    pgdata: "/data",
    bindir: "/opt/15/bin",
    adopt: true,
    patroni: {
      file: "/etc/patroni.yml",
      unit: "patroni.service",
      api: {
        url: "https://a.example.com:8008",
        auth: "admin:not-a-password",
        isInsecure: false,
        caFile: "/ca.crt",
        certFile: "/api.crt",
        keyFile: "/api.key",
        keyPassword: "not-a-password",
      },
      httpPort: 8008,
      self: member("a", true),
      others: [member("b", false)],
      superuserDsn: "user=postgres password=not-a-password",
      variables: { ...variables, PGUSER: "postgres" },
      document: { postgresql: { parameters: { work_mem: "8MB" } }, slots: { copy: { type: "physical" } } },
      ownRules: { pg_hba: ["host all app 192.0.2.0/24 md5"], pg_ident: ["m x y"] },
      synchronous: { synchronous_mode: true, synchronous_node_count: 1 },
      standIns: ["pg-b"],
      report: { "Not kept": ["the watchdog"] },
      isPaused: true,
    },
    unmoved: ["pg-b"],
    set: { work_mem: "4MB" },
    isCreated: false,
  });
  mkdirSync(join(root, "etc/pg_replica"), { recursive: true });
  await release.call("savePlan", plan);
  const kept = await release.call("keptVariables", plan.patroni);
  write(await release.get("inheritedEnvironmentFile"), await release.call("formatEnvironment", kept));
  return { plan, variables };
}

/** The files of an unfinished rotation, and of an unfinished `secure`. */
export async function rotation(release, root) {
  if (!release.isAtLeast("0.4.0")) return null;
  const directory = join(root, "var/lib/pg_replica");
  // The second one looks like a comment.
  const secrets = ["not-a-real-secret-1", "#not-a-real-secret-2"];
  write(join(directory, "cluster.secret"), await release.call("formatSecretFile", secrets, "cluster.secret"));
  const origin = { clusterId: "orders", operation: 2 };
  const staged = await release.fit("stagedSchema", {
    secret: { ...origin, value: "not-a-real-secret-3" },
    password: { ...origin, roles: { replicator: ["new", "old"] } },
    ca: { ...origin, certificate: "the next certificate", key: null },
  });
  writeJson((await release.get("rotationFiles")).staged, staged);
  if (!release.isAtLeast("0.5.0")) return { secrets, staged };
  const securing = await release.fit("securingSchema", {
    clusterId: "orders",
    node: "a",
    isOwnRole: true,
    certificate: "the next certificate",
    optional: { what: "tls", isUsed: true },
  });
  writeJson(await release.get("securingFile"), securing);
  const node = await release.fit("manualNodeSchema", {
    nodeId: "a",
    host: "a.example.com",
    pgdata: "/data",
    isWitness: false,
  });
  writeJson(await release.get("manualNodeFile"), node);
  return { secrets, staged, securing, node };
}
