// A node keeps voting while its server is re-cloned or fails to start, so the primary keeps its lease.
// @long

import assert from "node:assert/strict";
import { appendFileSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { findAgent } from "../../../src/cli/client/agent-client.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { waitForQuorum } from "../../../src/cli/demo/demo-failover.js";
import { own } from "../../harness/installation.js";
import { asynchronous, useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, names, type PrimaryStatus, settle, standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import type { Load } from "../../support/load.js";

// Of some 25 MB: the copies last for several leases, and do not end together.
const rates: Readonly<Record<string, string>> = { a: "1MB", b: "1500kB", c: "2MB" };

const { underLoad } = useCluster({
  failoverTimeoutMs: 3000,
  settings: asynchronous,
  moreArguments: (name) => ["--set", `pg_replica.rebuild_max_rate=${rates[name] ?? ""}`],
});
const deadlineMs = 60_000;
/** All of which a majority has to confirm. */
const leases = 2;

function standbysOf(cluster: DemoCluster, { primary }: PrimaryStatus): string[] {
  return names(cluster).filter((name) => name !== primary);
}

function isCopying(cluster: DemoCluster, name: string): boolean {
  return existsSync(join(cluster.node(name).pgdata, "pg_replica", "staging.new"));
}

const stray = (cluster: DemoCluster, name: string) => join(cluster.node(name).pgdata, "global", "999999");

/** The agent that holds the state directory, whoever has started it. */
function voterOf(cluster: DemoCluster, name: string): number | null {
  const { pid } = JSON.parse(readFileSync(join(cluster.node(name).pgdata, "pg_replica", "lock"), "utf8"));
  return argumentsOf(String(pid)).length > 1 ? pid : null;
}

/** Only an agent that serves `prepare` knows the progress. */
async function votesMeanwhile(cluster: DemoCluster, name: string): Promise<boolean> {
  const { quorum, members } = await cluster.node(name).view();
  return quorum && members.some((member) => member.name === name && member.rejoinPercent !== undefined);
}

/** An agent that is running a task declines to serve `prepare`. Its only task here is this check, which then rests for ten minutes. */
async function finishCopyCheck(cluster: DemoCluster, name: string): Promise<void> {
  const agent = await findAgent({ socket: cluster.node(name).socketPath });
  await waitFor(`${name} to pass its copy check`, async () => {
    const findings = await agent.call("check", {});
    return findings.find(({ check }) => check === "copy" || check === "node")?.problem ?? true;
  });
}

/** Asks for a new copy of each, and resolves when all of them are being made and all nodes vote. */
async function copyAnew(cluster: DemoCluster, before: PrimaryStatus, standbys: readonly string[]): Promise<void> {
  for (const name of standbys) writeFileSync(stray(cluster, name), "no copy has it");
  for (const name of standbys) {
    const asked = await pgReplica(cluster, before.primary, "reinit", name, "--yes");
    assert.equal(asked.code, 0, asked.err);
  }
  await waitFor(
    `${standbys.join(" and ")} to be copied`,
    () => standbys.every((name) => isCopying(cluster, name)) || "not begun",
    deadlineMs,
  );
  for (const name of standbys) {
    await waitFor(`${name} to vote meanwhile`, () => votesMeanwhile(cluster, name), deadlineMs);
  }
}

/** For several leases from now on, all during the copies. */
async function waitForWrites(
  cluster: DemoCluster,
  load: Load,
  { primary }: PrimaryStatus,
  copying: readonly string[],
): Promise<void> {
  const { leaseMs } = await cluster.node(primary).view();
  await load.waitForSession(primary, performance.now() + leases * leaseMs, 1);
  const ended = copying.filter((name) => !isCopying(cluster, name));
  assert.deepEqual(ended, [], "the copy ended before it was seen that nobody waits for it");
}

function expectNoGap(load: Load, { primary }: PrimaryStatus): void {
  const { refused, breaks } = load.session(primary);
  assert.deepEqual([refused, breaks], [[], 0]);
}

/** By the primary's word, by its own, and to load balancers. */
async function expectRejoining(cluster: DemoCluster, { primary }: PrimaryStatus, name: string): Promise<void> {
  for (const asked of [primary, name]) {
    const { members } = await cluster.node(asked).view();
    const seen = members.find((member) => member.name === name);
    assert.deepEqual([seen?.role, seen?.state, seen?.raftRole, seen?.lsn], ["stopped", "rejoining", "voter", null]);
    assert((seen?.rejoinPercent ?? 0) > 0, "how much is copied");
  }
  const codes = ["primary", "replica", "health", "readiness", "liveness"].map(async (path) => {
    const { address, httpPort } = cluster.node(name);
    return (await fetch(`http://${address}:${httpPort}/${path}`)).status;
  });
  assert.deepEqual(await Promise.all(codes), [503, 503, 503, 503, 200]);
}

async function expectCopied(cluster: DemoCluster, standbys: readonly string[]): Promise<void> {
  assert.deepEqual(
    standbys.filter((name) => existsSync(stray(cluster, name))),
    [],
  );
}

/** Of pg_replica's own command on that node. */
function pidOf(cluster: DemoCluster, name: string, command: string): number | null {
  const { pgdata } = cluster.node(name);
  const found = readdirSync("/proc").find((pid) => {
    const args = argumentsOf(pid);
    return args.includes(command) && args.some((arg) => arg === pgdata || arg.startsWith(`${pgdata}/`));
  });
  return found === undefined ? null : Number(found);
}

function argumentsOf(pid: string): readonly string[] {
  try {
    return /^\d+$/.test(pid) ? readFileSync(`/proc/${pid}/cmdline`, "utf8").split("\0") : [];
  } catch {
    // It has just ended.
    return [];
  }
}

underLoad("writes continue while both standbys are re-cloned", async (cluster, load) => {
  const before = await standing(cluster);
  const standbys = standbysOf(cluster, before);
  for (const name of standbys) await finishCopyCheck(cluster, name);
  const agents = standbys.map((name) => voterOf(cluster, name));
  const kept = () => standbys.filter((name, at) => voterOf(cluster, name) === agents[at]);
  await copyAnew(cluster, before, standbys);
  assert.notDeepEqual(kept(), [], "the agent that outlives its server serves prepare");
  await waitForWrites(cluster, load, before, standbys);
  expectNoGap(load, before);
  for (const name of standbys) await expectRejoining(cluster, before, name);
  await settle(load, "none");
  assert.deepEqual(await standing(cluster), before);
  assert.deepEqual(kept(), [], "a new postmaster starts a new agent");
  await expectCopied(cluster, standbys);
});

underLoad("writes continue while one standby is re-cloned and the other is down", async (cluster, load) => {
  const before = await standing(cluster);
  const [first = "", second = ""] = standbysOf(cluster, before);
  await copyAnew(cluster, before, [first]);
  await cluster.node(second).killHost();
  await waitForWrites(cluster, load, before, [first]);
  cluster.node(second).startHost();
  expectNoGap(load, before);
  await settle(load, "none");
  assert.deepEqual(await standing(cluster), before);
});

underLoad(
  "a killed prepare leaves no vote-only agent behind, and the next one starts its own",
  async (cluster, load) => {
    const before = await standing(cluster);
    const [name = ""] = standbysOf(cluster, before);
    await copyAnew(cluster, before, [name]);
    const voter = () => pidOf(cluster, name, "stand-in");
    const first = voterOf(cluster, name);
    assert.notEqual(first, null);
    process.kill(pidOf(cluster, name, "prepare") ?? assert.fail("prepare is not running"), "SIGKILL");
    await waitFor("the voter to end", () => !existsSync(`/proc/${first}`), deadlineMs);
    await waitFor("the next one", () => voter() !== null, deadlineMs);
    await settle(load, "none");
    assert.equal(voter(), null);
    await expectCopied(cluster, [name]);
  },
);

function makeDirectory(path: string): string {
  mkdirSync(path);
  own(path);
  return path;
}

underLoad("writes continue while a new tablespace keeps both standbys from starting", async (cluster, load) => {
  const before = await standing(cluster);
  const standbys = standbysOf(cluster, before);
  const create = (location: string) => ask(cluster, before.primary, `CREATE TABLESPACE space LOCATION '${location}'`);
  const ownSpace = (name: string) => makeDirectory(join(cluster.node(name).pgdata, "space"));
  // On this one machine a directory of its own for each server: they work in their data directories.
  const location = "/proc/self/cwd/space";
  ownSpace(before.primary);
  await assert.rejects(create(location), { code: "58P01", message: /does not exist on ., .$/ });
  const shared = makeDirectory(join(cluster.directory, "shared"));
  await assert.rejects(create(shared), { code: "55006", message: /would use the same files/ });

  // What only the startup process of a standby sees.
  const version = "'PG_' || current_setting('server_version_num')::int / 10000 || '_' || catalog_version_no";
  const [row] = await ask(cluster, before.primary, `SELECT ${version} AS name FROM pg_control_system()`);
  const inTheWay = standbys.map((name) => join(ownSpace(name), String(row?.name)));
  for (const path of inTheWay) writeFileSync(path, "");
  await create(location);
  const failures = (name: string) =>
    readFileSync(cluster.node(name).logFile, "utf8").split("exists but is not a directory").length - 1;
  await waitFor(
    "each standby to have ended and been started in vain",
    () => standbys.every((name) => failures(name) >= 2) || "not yet",
    deadlineMs,
  );
  await waitForWrites(cluster, load, before, []);
  expectNoGap(load, before);
  for (const path of inTheWay) rmSync(path);
  await settle(load, "none");
  assert.deepEqual(await standing(cluster), before);
  await ask(cluster, before.primary, "DROP TABLESPACE space");
});

underLoad("writes continue while invalid settings keep both standbys from starting", async (cluster, load) => {
  const before = await standing(cluster);
  const [first = "", second = ""] = standbysOf(cluster, before);
  // `prepare` finds the one, and only the server itself the other.
  const mistakes = new Map([
    [first, "max_connections = many"],
    [second, "ssl_cert_file = 'no-such-file'\nssl = on"],
  ]);
  const reported = (name: string) =>
    readFileSync(cluster.node(name).logFile, "utf8").split("votes until the start is done");
  for (const [name, mistake] of mistakes) {
    const { pgdata } = cluster.node(name);
    appendFileSync(join(pgdata, "postgresql.conf"), `${mistake}\n`);
    process.kill(Number(readFileSync(join(pgdata, "postmaster.pid"), "utf8").split("\n")[0]), "SIGINT");
  }
  await waitFor(
    "both to vote without a server",
    () => [...mistakes.keys()].every((name) => reported(name).length > 1) || "not yet",
    deadlineMs,
  );
  await waitForWrites(cluster, load, before, []);
  expectNoGap(load, before);
  for (const [name, mistake] of mistakes) {
    const path = join(cluster.node(name).pgdata, "postgresql.conf");
    writeFileSync(path, readFileSync(path, "utf8").replace(`${mistake}\n`, ""));
    await cluster.node(name).stopService();
    cluster.node(name).startHost();
    // One at a time: without both votes, the primary can lose its lease.
    await cluster.waitForHealthy(deadlineMs, [before.primary, name]);
  }
  await settle(load, "none");
  assert.deepEqual(await standing(cluster), before);
});

const setMode = async (cluster: DemoCluster, name: string, mode: "quorum" | "async") => {
  await ask(cluster, name, `ALTER SYSTEM SET pg_replica.synchronous = '${mode}'`);
  await ask(cluster, name, "SELECT pg_reload_conf()");
};

underLoad(
  "quorum mode: commits wait while every standby is re-cloned, until the mode is turned off",
  async (cluster, load) => {
    const before = await standing(cluster);
    const primary = cluster.node(before.primary);
    for (const name of names(cluster)) await setMode(cluster, name, "quorum");
    await waitForQuorum(cluster, primary);
    const standbys = standbysOf(cluster, before);
    await copyAnew(cluster, before, standbys);
    const { acknowledged } = load.session(before.primary);
    const count = acknowledged.length;
    const { leaseMs } = await primary.view();
    const untilMs = performance.now() + 1.5 * leaseMs;
    await waitFor("more than a lease to pass", () => performance.now() > untilMs || "not yet", deadlineMs);
    await waitForQuorum(cluster, primary);
    assert.equal(acknowledged.length, count, "acknowledged with one copy");

    await setMode(cluster, before.primary, "async");
    await load.waitForSession(before.primary, 0, count + 5);
    assert(
      standbys.every((name) => isCopying(cluster, name)),
      "a copy ended before the promise",
    );
    for (const name of standbys) {
      await waitFor(`${name} to be back`, () => !isCopying(cluster, name) || "still copied", deadlineMs);
    }
    await settle(load, "none");
    assert.deepEqual(await standing(cluster), before);
  },
);

underLoad("the vote-only agent exits if its node is removed during a re-clone", async (cluster) => {
  const before = await standing(cluster);
  const [name = ""] = standbysOf(cluster, before);
  // The copy cannot begin while an agent keeps the old server's logging collector alive.
  await ask(cluster, name, "ALTER SYSTEM SET logging_collector = on");
  await cluster.node(name).stopService();
  cluster.node(name).startHost();
  await cluster.waitForHealthy(deadlineMs);
  await copyAnew(cluster, before, [name]);
  assert.doesNotMatch(await cluster.node(name).logTail(), /processes are still running/);
  const voter = () => voterOf(cluster, name);

  const removed = await pgReplica(cluster, before.primary, "remove", name, "--yes");
  assert.equal(removed.code, 0, removed.err);
  await waitFor("that one to end", () => voter() === null, deadlineMs);
  assert(isCopying(cluster, name), "it ended with the copy");
});
