// The lives of two clusters, as log entries in the newest format. Each story is a generator that gets the state after each entry.
// An older release leaves out the entries and fields that it does not know.

const tags = { nofailover: false, failoverPriority: 100, nosync: false, noloadbalance: false };
const allTags = { ...tags, site: "east", novote: false, replicatefrom: "b", delayed: false, custom: { rack: "7" } };
const member = (name, more) => ({
  name,
  incarnation: `disk-of-${name}`,
  address: `${name}.example.com:7400`,
  dsn: `host=${name}.example.com port=5432`,
  httpAddress: `${name}.example.com:8008`,
  kind: "data",
  tags: allTags,
  ...more,
});
const database = { systemIdentifier: "7000000000000000001", serverMajor: 15 };
const bootstrap = { type: "bootstrap", clusterId: "orders", ...database, leaseMs: 3000, member: member("a") };
const upstream = { dsn: "host=upstream.example.com", slot: "west", restoreCommand: "cp /archive/%f %p" };
const drain = { timeoutMs: 30_000, force: true };
const text = "The proposer's words.";
const token = { term: 9, index: 99 };
const report = { messages: ["done"], warnings: ["slow"], facts: { lsn: "0/9000000" } };

function* open({ current: token }, timeline) {
  const forkLsn = `0/${timeline}000000`;
  yield { type: "grant", token };
  yield { type: "marked", token, timeline, forkLsn };
  return yield { type: "opened", token, timeline, forkLsn, sawParent: true };
}

function* failOver({ current: from }, reason, node, timeline, more) {
  const choice = { target: null, allowDataLoss: false, text };
  const { current: token } = yield { type: "begin", from, reason, waitLsn: from && "0/1000000", ...choice };
  yield { type: "amendRecruit", token, ...choice, target: node };
  const lsn = `0/${timeline}000000`;
  return yield* open(yield { type: "promote", token, node, parent: from, lsn, text, ...more }, timeline);
}

function* membership() {
  yield { type: "createJoinToken", hash: "used", expiresMs: 1_900_000_000_000, uses: 2, seal: "seal" };
  yield { type: "createJoinToken", hash: "revoked", expiresMs: 1_900_000_000_000, uses: 1 };
  yield { type: "claimJoinToken", hash: "used", machine: "machine-of-b", node: "b" };
  yield { type: "revokeJoinToken", hash: "revoked" };
  for (const name of ["b", "c", "d"]) yield { type: "addMember", ...database, member: member(name, { tags }) };
  const witness = member("w", { kind: "witness", dsn: "", httpAddress: null });
  yield { type: "addMember", systemIdentifier: null, member: witness };
  yield { type: "updateMember", member: { id: 3, ...member("c", { address: "moved.example.com:7400" }) } };
  yield { type: "maintenance", id: 4, on: true };
  yield { type: "removeMember", id: 4, keepsCredentials: true };
  yield { type: "exposeCredentials", id: 4, name: "d" };
  return yield { type: "poolerKey", digest: "ab".repeat(32), valid: true };
}

function* settings({ current: token }) {
  const { leaseSetAt } = yield { type: "settings", leaseMs: 2000 };
  yield { type: "settleLease", token, setAt: leaseSetAt };
  yield { type: "pause", paused: true };
  yield { type: "pause", paused: false };
  const postgresql = {
    parameters: { work_mem: "8MB" },
    pg_hba: ["host all app 192.0.2.0/24 md5"],
    pg_ident: ["m x y"],
  };
  yield { type: "configure", base: 0, document: { postgresql }, summary: "work_mem" };
  const document = {
    name: "orders",
    postgresql,
    nodes: { b: { parameters: { work_mem: "4MB" } } },
    slots: { copy: { type: "physical" }, feed: { type: "logical", database: "app", plugin: "pgoutput" } },
    sites: { preferred: "east" },
    quorum: { acks: 1, second_site: "preferred", strict: true },
    backup: {
      full_every: "7d",
      incremental_every: "1d",
      verify_every: "7d",
      at: "02:00",
      keep: "3",
      scratch_directory: "/scratch",
    },
  };
  yield { type: "configure", base: 1, document, summary: "everything" };
  let { durability } = yield { type: "durabilityMode", mode: "quorum" };
  const set = { members: [1, 2, 3], acks: 1, despiteTags: true };
  ({ durability } = yield { type: "beginSetChange", token, version: durability.version, ...set, text });
  return yield { type: "settleSetChange", token, version: durability.version, lsn: "0/1000100" };
}

function* retention({ current: token }) {
  const logical = {
    database: 16384,
    plugin: "pgoutput",
    confirmedLsn: "0/1000200",
    snapshot: "00ff",
    snapshotAt: { startLsn: "0/1000100", endLsn: "0/1000180", bytes: 2, digest: "abcd" },
    twoPhase: true,
    twoPhaseLsn: "0/1000100",
  };
  const slot = { restartLsn: "0/1000100", token: `${token.term}.${token.index}` };
  const slots = [
    { name: "copy", ...slot, catalogXmin: 0 },
    { name: "feed", ...slot, catalogXmin: 740, logical, mapping: "map-1-2-3" },
  ];
  const record = { version: 1, slots, native: ["native"], lost: ["gone"], isChecked: true };
  yield { type: "recordSlots", token, record, text };
  yield { type: "recordArchive", token, record: { fromLsn: "0/1000000", fromTimeline: 1 } };
  const options = { "repo1-type": "s3", "repo1-s3-key": "not-a-key" };
  yield { type: "setRepository", repository: { location: "s3://bucket/orders", stanza: "orders", options } };
  const result = { label: "20260101-000000F", kind: "full", bytes: 1000, text: "" };
  for (const [at, kind] of ["full", "verify"].entries()) {
    yield { type: "startBackupJob", job: { id: at + 1, kind, node: at === 0 ? null : 2, directory: "/scratch" } };
    yield { type: "finishBackupJob", id: at + 1, token, result };
  }
  yield { type: "recordBackupRange", token, after: result.label, range: { fromMs: 1000, untilMs: 2000 } };
  yield { type: "startBackupJob", job: { id: 3, kind: "incr", node: null } };
  return yield { type: "failBackupJob", id: 3, message: "the bucket is full", isCanceled: false };
}

function* switchovers(state) {
  const { current: from } = state;
  const schedule = {
    type: "schedule",
    from,
    target: 2,
    dueMs: 1_900_000_000_000,
    due: "2030-03-17 17:46",
    drain,
    keepsUnloggedRows: release.isAtLeast("0.11.0") || undefined,
  };
  yield schedule;
  yield { type: "unschedule" };
  yield schedule;
  yield { type: "startScheduled", from, missed: false };
  const timedOut = "The switchover was canceled: the drain timed out after 30 s waiting for 1 session.";
  yield { type: "cancelHandover", from, text: timedOut, fact: { kind: "drainTimeout" } };
  const keptWal = 'Node b keeps its WAL past 0/1000100 in "diverged".';
  yield { type: "notice", text: keptWal, fact: { kind: "keptWal", node: "b", fromLsn: "0/1000100" } };
  yield { type: "permitRestart", token: from, shutdownLsn: "0/1000300" };
  yield { type: "claimRestart", token: from, shutdownLsn: "0/1000300", claim: "claim" };
  yield { type: "handover", from, target: 2, why: "its disk is full", drain };
  state = yield { type: "release", token: from, shutdownLsn: "0/2000000", text };
  const switched = yield* failOver(state, "switchover", 2, 2, { interim: true });
  const loss = { bytes: 4096, transactions: null, exact: false };
  state = yield* failOver(switched, "lease-expired", 1, 3, {
    loss,
    set: { members: [1, 3], acks: 1 },
    mayLoseCommits: true,
  });
  const lost = { lost: switched.current, node: 2, fromLsn: "0/3000000", endLsn: "0/3001000", transactions: 2 };
  yield { type: "loss", token: state.current, ...lost };
  return yield { type: "grant", token: from, isRefused: true };
}

function* start(id, kind, steps, fields) {
  const plan = {
    kind,
    steps: steps.map((step) => ({ node: "a", text: step.action, ...step })),
    timeoutMs: 60_000,
    ...fields,
  };
  return yield { type: "startOperation", id, plan, requestedBy: "admin" };
}

function* restartsAndRotations(release, { current: from }) {
  const restart = [{ action: "restart" }, { action: "awaitReplay" }, { action: "switchover", to: "c" }];
  yield* start(1, "rollingRestart", restart, { primary: "a", drain, keepsUnloggedRows: true });
  for (const index of [0, 1]) yield { type: "completeStep", step: { operation: 1, index }, report };
  let step = { operation: 1, index: 2 };
  yield { type: "beginStep", step, baseline: { startedAt: null, timeline: 3, historyIndex: 1 } };
  yield { type: "handover", from, target: 3, step, keepsUnloggedRows: release.isAtLeast("0.11.0") || undefined };
  const fact = release.isAtLeast("0.10.0") ? { kind: "canceledByOperator" } : undefined;
  yield { type: "cancelHandover", from, text: "The switchover was canceled by an operator.", fact };
  yield { type: "cancelOperation", id: 1, requestedBy: "admin" };
  yield { type: "abortOperation", step, failure: null };

  const rotation = [
    { action: "restrict" },
    ...["share", "drop"].map((action) => ({ action, credential: "password" })),
    release.isAtLeast("0.5.0") ? { action: "secure", securing: "finish" } : { action: "use", credential: "secret" },
  ];
  const nodes = [{ name: "a", key: "key-of-a" }];
  const fields = { credentials: ["password", "secret"], nodes, skipped: ["w"], source: "a", roles: ["replicator"] };
  yield* start(2, "rotation", rotation, fields);
  for (const index of [0, 1, 2]) {
    step = { operation: 2, index };
    yield { type: "beginStep", step, baseline: {} };
    yield { type: "rotationProgress", step };
    yield { type: "completeStep", step, report };
  }
  const failure = { code: "timeout", message: "b did not answer", hint: "Start it.", isRefusal: false };
  yield { type: "abortOperation", step: { operation: 2, index: 3 }, failure };
  return yield { type: "dismissRotation", requestedBy: "admin" };
}

function* generation(operation, timeline, data) {
  const step = { operation, index: 0 };
  yield { type: "beginStep", step, baseline: {} };
  yield { type: "stopCluster", step, drain, awaitsReplay: true, isForced: true };
  yield { type: "leaseEnded", operation };
  const position = { timeline, forkLsn: `0/${timeline}000000`, endLsn: `0/${timeline}000100` };
  yield { type: "commitGeneration", step, opener: 1, holders: [1, 3], ...data, ...position, keptSlots: ["feed"], text };
  return yield { type: "completeStep", step: { operation, index: 1 }, report };
}

function* generations() {
  const steps = [{ action: "commit" }, { action: "open" }];
  const backup = {
    label: "20260101-000000F",
    kind: "full",
    timeline: 1,
    startLsn: "0/1000028",
    stopLsn: "0/1000100",
    stoppedAtMs: 1000,
    bytes: 1000,
    storedBytes: 100,
    job: "job-1",
  };
  const source = {
    backup,
    timeline: 3,
    stop: { kind: "time", time: "2026-01-02 00:00:00+00", atMs: 1500 },
    archivedToLsn: "0/3000000",
    major: 15,
    systemIdentifier: database.systemIdentifier,
    superuser: "postgres",
    newestTimeline: 3,
  };
  yield* start(3, "restore", steps, { node: "a", primary: "a", source, keepsAllCommits: true, overwrites: false });
  yield* generation(3, 4, database);
  const choices = { standbys: ["c"], needsAllStandbys: true, droppedSlots: ["gone"], pauseLimitMs: 60_000, drain };
  yield* start(4, "majorUpgrade", steps, { from: 15, to: 17, bindir: "/opt/17/bin", primary: "a", ...choices });
  return yield* generation(4, 5, { systemIdentifier: "7000000000000000002", serverMajor: 17 });
}

function* follow(state, timeline, planned, closing) {
  state = yield { type: "setUpstream", from: state.current, upstream, discardsHistory: false, began: token, text };
  const followed = { clusterId: "west", generation: 2 };
  const failover = { timeline: timeline - 1, lsn: "0/5000200", to: timeline };
  yield { type: "upstreamTimeline", since: state.current, timeline, followed, acceptedUnder: token, failover };
  const { current: from } = yield { type: "standbyLeader", from: state.current, node: 1, text };
  const position = { marker: token, timeline, lsn: `0/${timeline}000100` };
  state = yield { type: "promoteCluster", from, node: 1, ...position, planned, ...closing };
  return yield* open(state, timeline + 1);
}

export function* primaryCluster(release) {
  let state = yield { ...bootstrap, limitsLagByTime: true };
  yield* failOver(state, "bootstrap", 1, 1, { adopted: true });
  state = yield* retention(yield* settings(yield* membership()));
  // This cluster is upgraded to protocol 6, and the other one begins with it.
  yield { type: "raiseProtocol", protocol: 6, members: state.members.map(({ id }) => id) };
  if (release.isAtLeast("0.11.0"))
    yield { type: "recordCollations", token: state.current, collations: { libc: "2.36" } };
  state = yield* switchovers(state);
  if (release.isAtLeast("0.4.0")) {
    yield* restartsAndRotations(release, state);
    state = yield* generations();
  }
  if (!release.isAtLeast("0.3.0")) return;
  yield { type: "demoteCluster", from: state.current, upstream, successor: "west", successorToken: token, drain };
  state = yield { type: "release", token: state.current, shutdownLsn: "0/5000200", text };
  yield* follow(state, 6, true, { text, fact: { kind: "plannedSwap" } });
}

export function* standbyCluster() {
  const closing = "Node a takes over; any commits that the upstream made after 0/6000100 are lost.";
  yield* follow(yield { ...bootstrap, upstream, protocol: 6 }, 6, false, {
    text: closing,
    fact: { kind: "upstreamLoss" },
  });
}
