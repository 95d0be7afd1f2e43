// Unusable files and ports: the agent reports the problem, changes nothing, and retries until it has been fixed.
// @long
import assert from "node:assert/strict";
import { chmodSync, chownSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from "node:fs";
import { createServer, type Server } from "node:net";
import { join } from "node:path";
import { after, afterEach, before, beforeEach, describe, it } from "node:test";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { lockStateDir } from "../../../src/storage/index.js";
import { BadNode, identityOf, listing, startCluster } from "./node.js";

const asRoot = process.getuid?.() === 0;

describe("bad input: files and ports of a node", () => {
  let cluster: DemoCluster;
  /** A single-node cluster, which is stopped at the start of each test. */
  let node: BadNode;
  let blockers: Server[] = [];

  before(async () => {
    cluster = await startCluster();
    node = await BadNode.create(cluster, "n");
    await node.init({ "pg_replica.bootstrap": "on", "pg_replica.peers": "" });
    node.startHost();
    await node.waitForLog(/is the primary under token/);
    await node.stop();
  });
  beforeEach(() => rmSync(node.logFile, { force: true }));
  afterEach(async () => {
    for (const blocker of blockers) await new Promise((resolve) => blocker.close(resolve));
    blockers = [];
    await node.stop();
  });
  after(() => cluster?.destroy());

  /** Starts the node, and waits until its agent has failed and a retry is scheduled. */
  async function failsToStart(pattern: RegExp): Promise<string> {
    const before = identityOf(node);
    node.startHost();
    const [reported] = await node.waitForLog(pattern);
    await node.waitForLog(/starting it again in \d+ ms/);
    assert.deepEqual(identityOf(node), before);
    return reported;
  }

  async function expectDiagnosis(pattern: RegExp): Promise<void> {
    const { code, text } = await node.pgReplica("doctor", "-D", node.pgdata);
    assert.equal(code, 1, text);
    assert.match(text, pattern);
  }

  async function comesUp(): Promise<void> {
    await node.waitForLog(/agent \S+ of node n \(member 1\) is up on port/);
  }

  function block(at: number | string): Promise<void> {
    const blocker = createServer((socket) => socket.destroy());
    blockers.push(blocker);
    return new Promise((resolve, reject) => {
      blocker.once("error", reject);
      blocker.listen(
        typeof at === "number" ? { port: at, host: "127.0.0.1" } : { path: at, writableAll: true },
        resolve,
      );
    });
  }

  async function unblock(): Promise<void> {
    for (const blocker of blockers.splice(0)) await new Promise((resolve) => blocker.close(resolve));
  }

  it("the agent starts once raft_port is no longer in use", async () => {
    await block(node.raftPort);
    const reported = await failsToStart(/the agent cannot start: .*/);
    assert.match(reported, /port \d+ on "127\.0\.0\.1" \(pg_replica\.raft_port\) is in use by another process/);
    assert.match(reported, /stop it, or set pg_replica\.raft_port to a free port/);
    await expectDiagnosis(/agent has exited with an error: port \d+ .* is in use by another process/);
    await unblock();
    await comesUp();
  });

  it("the agent starts once http_port is no longer in use", async () => {
    await block(node.httpPort);
    const reported = await failsToStart(/the agent cannot start: .*/);
    assert.match(reported, /port \d+ on "127\.0\.0\.1" \(pg_replica\.http_port\) is in use by another process/);
    assert.match(reported, /set pg_replica\.http_port to a free port, or to 0 to turn HTTP off/);
    await unblock();
    await comesUp();
  });

  it("the agent starts once its Unix socket is no longer in use", async () => {
    // What the last agent left.
    rmSync(node.socketPath, { force: true });
    await block(node.socketPath);
    const reported = await failsToStart(/the agent cannot start: .*/);
    assert.match(reported, /another agent is listening on \/\S+\.s\.pg_replica\.\d+\. Stop it, or use another port/);
    await unblock();
    await comesUp();
  });

  it("a regular file at the socket's path is reported and not removed", async () => {
    rmSync(node.socketPath, { force: true });
    writeFileSync(node.socketPath, "somebody's");
    const reported = await failsToStart(/the agent cannot start: .*/);
    assert.match(reported, /\.s\.pg_replica\.\d+" exists but is not a socket\. Move or remove/);
    assert.equal(readFileSync(node.socketPath, "utf8"), "somebody's");
    rmSync(node.socketPath);
    await comesUp();
  });

  it("an unreadable state directory stops the server before it changes anything", async () => {
    const before = listing(node.pgdata);
    const { mode } = statSync(node.stateDir);
    chmodSync(node.stateDir, 0);
    try {
      const prepared = await node.pgReplica("prepare", "-D", node.pgdata, "--bindir", cluster.bindir);
      assert.equal(prepared.code, 2, prepared.text);
      assert.match(
        prepared.text,
        /\/pg_replica \(pg_replica\.state_dir\) cannot be read: give .* to the server's user/,
      );
      const ran = await node.runServer();
      assert.equal(ran.code, 1, ran.text);
      assert.match(ran.text, /FATAL: .*pg_replica: could not read file "\S+lifecycle": Permission denied/);
      assert.match(ran.text, /HINT: .*The server's user must be able to read the directory pg_replica\.state_dir/);
    } finally {
      chmodSync(node.stateDir, mode);
    }
    assert.deepEqual(listing(node.pgdata), before);
  });

  it("a state directory that another user owns is reported", {
    skip: asRoot ? false : "needs root to give a file away",
  }, async () => {
    const { uid, gid } = statSync(node.stateDir);
    chownSync(node.stateDir, 0, 0);
    chmodSync(node.stateDir, 0o755);
    try {
      const reported = await failsToStart(/the agent cannot start: .*/);
      assert.match(reported, /\/pg_replica: preparing the state directory failed: EPERM/);
      assert.match(reported, /Make the state directory and its files owned by the server's operating system user/);
    } finally {
      chownSync(node.stateDir, uid, gid);
      chmodSync(node.stateDir, 0o700);
    }
    await comesUp();
  });

  it("a regular file at the state directory's path stops prepare and the agent", async () => {
    const aside = `${node.stateDir}.aside`;
    renameSync(node.stateDir, aside);
    writeFileSync(node.stateDir, "somebody's");
    try {
      node.startHost();
      await node.waitForLog(
        /error: \S+\/pg_replica \(pg_replica\.state_dir\) is not a directory: move it elsewhere, or correct the setting/,
      );
      await node.waitForLog(/prepare failed with an error that needs an operator/);
      await assert.rejects(lockStateDir(node.stateDir, 0), /EEXIST.*The path is not a directory/);
      assert.equal(readFileSync(node.stateDir, "utf8"), "somebody's");
    } finally {
      await node.stop();
      rmSync(node.stateDir);
      renameSync(aside, node.stateDir);
    }
    node.startHost();
    await comesUp();
  });

  it("a corrupt meta file is reported", async () => {
    const mend = damage("meta", 20);
    const reported = await failsToStart(/the agent cannot start: .*/);
    assert.match(reported, /\/pg_replica\/meta: the checksum is wrong: the file was edited or damaged/);
    await expectDiagnosis(/meta: the checksum is wrong.*\nhint: .*move the whole state directory aside/);
    assert.match(
      reported,
      /Do not edit or delete individual files\. If the other nodes have a majority, move the whole state directory aside, and the node will join again/,
    );
    mend();
    await comesUp();
  });

  it("a corrupt Raft log is reported", async () => {
    const mend = damage("pgsql_tmp.keep/raft-log", 100);
    const reported = await failsToStart(/the agent cannot start: .*/);
    assert.match(
      reported,
      /\/pg_replica\/pgsql_tmp\.keep\/raft-log: the first batch is damaged, although it was flushed when the file was created/,
    );
    assert.match(
      reported,
      /If the other nodes have a majority, move the whole state directory aside, and the node will join again as a new member/,
    );
    mend();
    await comesUp();
  });

  it("a missing Raft log is reported and not recreated", async () => {
    const path = join(node.stateDir, "pgsql_tmp.keep/raft-log");
    renameSync(path, `${path}.aside`);
    const reported = await failsToStart(/the agent cannot start: .*/);
    assert.match(reported, /raft-log: the Raft log is missing although meta exists/);
    renameSync(`${path}.aside`, path);
    await comesUp();
  });

  it("a world-readable or missing secret file is reported", async () => {
    chmodSync(cluster.secretFile, 0o644);
    try {
      const reported = await failsToStart(/the agent cannot start: .*/);
      assert.match(reported, /\/secret \(pg_replica\.secret_file\) can be read or written by others \(mode 644\)/);
      assert.match(reported, /Run: chmod 600 \/\S+\/secret/);
    } finally {
      chmodSync(cluster.secretFile, 0o600);
    }
    await comesUp();
    await node.stop();
    rmSync(node.logFile);
    node.set({ "pg_replica.secret_file": "/nowhere/secret" });
    const reported = await failsToStart(/the agent cannot start: .*/);
    assert.match(reported, /could not read file \/nowhere\/secret \(pg_replica\.secret_file\): ENOENT/);
    await node.stop();
    node.set({ "pg_replica.secret_file": cluster.secretFile });
  });

  it("a pg_replica.node_path that does not exist is reported", async () => {
    node.set({ "pg_replica.node_path": "/nowhere/node" });
    try {
      const before = identityOf(node);
      node.startHost();
      await node.waitForLog(
        /could not find the Node\.js program "\/nowhere\/node": set pg_replica\.node_path to its full path/,
      );
      assert.deepEqual(identityOf(node), before);
      const ran = await node.pgReplica("list", "-D", node.pgdata);
      assert.equal(ran.code, 1, ran.text);
      assert.match(ran.text, /no agent is listening at \S+/);
      assert.match(ran.text, /hint: .*see its log/);
    } finally {
      await node.stop();
      node.set({ "pg_replica.node_path": process.execPath });
    }
  });

  it("prepare and supervise find a state directory outside the data directory", async () => {
    const elsewhere = join(cluster.directory, "n-state");
    renameSync(node.stateDir, elsewhere);
    node.set({ "pg_replica.state_dir": elsewhere });
    const intent = join(elsewhere, "lifecycle");
    writeFileSync(intent, "no intent");
    try {
      const ran = await node.pgReplica("prepare", "-D", node.pgdata, "--bindir", cluster.bindir);
      assert.notEqual(ran.code, 0, ran.text);
      assert.match(ran.text, /n-state\/lifecycle/);
      rmSync(intent);
      node.startHost();
      await comesUp();
    } finally {
      await node.stop();
      rmSync(intent, { force: true });
      renameSync(elsewhere, node.stateDir);
      node.set({ "pg_replica.state_dir": "" });
    }
  });

  /** Flips one bit. @returns a function that repairs the file in place */
  function damage(name: string, at: number): () => void {
    const path = join(node.stateDir, name);
    const good = readFileSync(path);
    const bad = Buffer.from(good);
    bad[at] = (bad[at] ?? 0) ^ 1;
    writeFileSync(path, bad);
    return () => writeFileSync(path, good);
  }
});
