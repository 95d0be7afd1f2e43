/** The systems of `bench/failover.sh --sick`. All have the same volumes, and a proxy on the application's host. */
import assert from "node:assert/strict";
import { join } from "node:path";
import type pg from "pg";
import type { DemoNode } from "../../src/cli/demo/demo-cluster.js";
import { startLocalProxy } from "../../test/clients/local-proxy.js";
import { runTool } from "../../test/harness/installation.js";
import { pgReplica } from "../../test/support/commands.js";
import { patroniHosts, replicaHosts, startPatroniTrio, startReplicaTrio, type Trio } from "../lib/trio.js";
import { type SystemOptions, startPatroniProxy } from "../routes/systems.js";
import { isPatroni, isQuorum, type SystemName } from "./result.js";
import { Volumes } from "./volumes.js";

export interface System extends Trio {
  readonly volumes: Volumes;
  readonly proxy: pg.ClientConfig;
  /** An operator's commands. Each resolves when the command has ended, and rejects with its message if it has failed. */
  switchOver(primary: string, candidate: string): Promise<void>;
  failOver(candidate: string): Promise<void>;
  /** Patroni always allows a single copy. */
  allowSingleCopy?(isAllowed: boolean, on: string): Promise<void>;
}

/** PostgreSQL's defaults, which a demo cluster would lower. */
const settings = { shared_buffers: "128MB", max_wal_size: "1GB" };

export async function startSystem(name: SystemName, disksDirectory: string, options: SystemOptions): Promise<System> {
  const volumes = await Volumes.create(disksDirectory, isPatroni(name) ? patroniHosts : replicaHosts);
  return (isPatroni(name) ? startPatroni : startReplica)(name, volumes, options);
}

async function startReplica(mode: SystemName, volumes: Volumes, options: SystemOptions): Promise<System> {
  const moveWal = async ({ name, pgdata }: DemoNode) => {
    const paths = [join(pgdata, "pg_wal"), volumes.walDirectory(name)];
    await runTool("/bin/sh", ["-c", 'mv "$0" "$1" && ln -s "$1" "$0"', ...paths]);
  };
  const more = { settings: { ...settings, "pg_replica.synchronous": mode }, afterInit: moveWal };
  const { cluster, ...trio } = await startReplicaTrio(options, more, (host, name) => volumes.mountedOn(host, name));
  for (const standby of cluster.nodes.slice(1)) {
    await standby.stopHost();
    await moveWal(standby);
    standby.startHost();
    await cluster.waitForHealthy();
  }
  const command = async (name: string, candidate: string) => {
    const { code, err } = await pgReplica(cluster, candidate, name, "--candidate", candidate, "--yes");
    assert.equal(code, 0, err);
  };
  return {
    ...trio,
    volumes,
    proxy: (await startLocalProxy(cluster)).config,
    switchOver: (_, candidate) => command("switchover", candidate),
    failOver: (candidate) => command("failover", candidate),
    async allowSingleCopy(isAllowed, on) {
      const change = isAllowed ? ["set", "quorum.strict=off"] : ["unset", "quorum.strict"];
      const { code, err } = await pgReplica(cluster, on, "config", ...change, "--yes");
      assert.equal(code, 0, err);
    },
  };
}

async function startPatroni(mode: SystemName, volumes: Volumes, options: SystemOptions): Promise<System> {
  const synchronousMode = isQuorum(mode) && ("quorum" as const);
  const more = { settings, synchronousMode, walDirectory: (name: string) => volumes.walDirectory(name) };
  const { cluster, ...trio } = await startPatroniTrio(options, more, (host, name) => volumes.mountedOn(host, name));
  return {
    ...trio,
    volumes,
    proxy: { ...cluster.config("patroni1"), host: "127.0.0.1", port: await startPatroniProxy(cluster, options) },
    switchOver: (leader, candidate) => cluster.request(leader, "switchover", { leader, candidate }),
    failOver: (candidate) => cluster.request(candidate, "failover", { candidate }),
  };
}
