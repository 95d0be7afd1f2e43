// Runs the container's entry point on empty directories, as a container would.
import "../../support/features.js";
import assert from "node:assert/strict";
import { type ChildProcess, spawn } from "node:child_process";
import { existsSync, openSync, readFileSync, readlinkSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, it } from "node:test";
import { findAgent, readView } from "../../../src/cli/client/agent-client.js";
import { freePort } from "../../../src/cli/demo/free-ports.js";
import { endAtOnce, runningPids } from "../../../src/postgres/os/processes.js";
import { account, bindir, own, temporaryDirectory } from "../../harness/installation.js";
import { trackLog } from "../../harness/logs.js";
import { waitFor } from "../../harness/wait.js";

const directory = temporaryDirectory();
// Read before it is run as another user, who may not be able to read the repository.
const script = readFileSync("packaging/container/entrypoint.sh", "utf8");
const running = new Set<ChildProcess>();
const names = ["a", "b", "c"];
const saveLogs = names.map((name) => trackLog(join(directory, `${name}.log`)));

after(() => {
  for (const save of saveLogs) save();
  return stopAll().finally(() => rmSync(directory, { recursive: true, force: true }));
});

/** A container's last processes end with it, whereas here an agent can outlive its supervisor. */
async function stopAll(): Promise<void> {
  for (const child of running) child.kill("SIGTERM");
  await waitFor("the containers to stop", () => running.size === 0);
  const left = () => runningPids().filter(worksInDirectory);
  for (const pid of left()) endAtOnce(pid);
  await waitFor("their agents to stop", () => left().length === 0);
}

function worksInDirectory(pid: number): boolean {
  try {
    return readlinkSync(`/proc/${pid}/cwd`).startsWith(`${directory}/`);
  } catch {
    return false;
  }
}

function file(name: string, text: string): string {
  const path = join(directory, name);
  writeFileSync(path, text, { mode: 0o600 });
  own(path);
  return path;
}

interface Container {
  readonly name: string;
  readonly port: number;
  readonly raftPort: number;
  readonly environment: Record<string, string>;
}

function run({ name, environment }: Container): ChildProcess {
  const log = openSync(join(directory, `${name}.log`), "a");
  const child = spawn("sh", ["-c", script], {
    ...account,
    cwd: "/",
    stdio: ["ignore", log, log],
    env: { PATH: `${bindir}:${process.env.PATH ?? ""}`, HOME: directory, LANG: "C.UTF-8", ...environment },
  });
  running.add(child);
  child.on("exit", () => running.delete(child));
  return child;
}

/** Waits until the container's node sees voters with these roles and states. */
async function waitForMembers({ name, port }: Container, wanted: readonly string[]): Promise<void> {
  const socket = join(directory, `.s.pg_replica.${port}`);
  await waitFor(`${name} to see the voters ${wanted.join(", ")}`, async () => {
    const { members } = await readView(await findAgent({ socket }));
    const voters = members.filter(({ raftRole }) => raftRole === "leader" || raftRole === "voter");
    const seen = voters.map(({ role, state }) => `${role} ${state}`).sort();
    return seen.join() === wanted.join() || seen.join(", ");
  });
}

it("the container's entry point creates a cluster once, and rejoins it after a restart or a lost volume", async () => {
  const secret = file("secret", "0123456789abcdef0123456789abcdef\n");
  const passfile = file("passfile", "*:*:*:postgres:pw\n");
  const passwordFile = file("password", "pw\n");
  const ports = await Promise.all(names.map(async () => ({ port: await freePort(), raftPort: await freePort() })));
  const peers = names.map((name, index) => `${name}=127.0.0.1:${ports[index]?.raftPort ?? 0}`).join(",");
  const containers = names.map((name, index): Container => {
    const { port = 0, raftPort = 0 } = ports[index] ?? {};
    return {
      name,
      port,
      raftPort,
      environment: {
        PGDATA: join(directory, name),
        PGPORT: String(port),
        PG_REPLICA_NODE_ID: name,
        PG_REPLICA_PEERS: peers,
        PG_REPLICA_HOST: "127.0.0.1",
        PG_REPLICA_RAFT_PORT: String(raftPort),
        PG_REPLICA_HTTP_PORT: "0",
        PG_REPLICA_SOCKETS: directory,
        PG_REPLICA_SECRET_FILE: secret,
        PG_REPLICA_PASSFILE: passfile,
        ...(index === 0
          ? { PG_REPLICA_PWFILE: passwordFile }
          : { PG_REPLICA_JOIN: `127.0.0.1:${ports[0]?.raftPort ?? 0}` }),
      },
    };
  });
  const [first, ...others] = containers;
  assert.ok(first !== undefined && others[0] !== undefined);
  const healthy = ["primary running", "standby streaming", "standby streaming"];
  const clusterId = async ({ port }: Container) =>
    (await readView(await findAgent({ socket: join(directory, `.s.pg_replica.${port}`) }))).clusterId;

  // In any order: the others wait for the first.
  for (const container of [...others, first]) run(container);
  await waitForMembers(first, healthy);
  const created = await clusterId(first);
  await stopAll();
  for (const container of containers) run(container);
  for (const container of containers) await waitForMembers(container, healthy);

  await stopAll();
  const log = join(directory, "a.log");
  for (const path of [join(directory, "a"), log]) rmSync(path, { recursive: true });
  run(first);
  await waitFor("the first node to wait", () => readFileSync(log, "utf8").includes("waiting for the other nodes"));
  assert.equal(existsSync(join(directory, "a")), false);
  for (const container of others) run(container);
  await waitForMembers(first, healthy);
  assert.equal(await clusterId(first), created);
});
