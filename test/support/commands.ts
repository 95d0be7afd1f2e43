// The programs that operators run, against a cluster.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { join } from "node:path";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";

export interface Ran {
  readonly code: number | null;
  readonly out: string;
  readonly err: string;
}

/** pg_replica on the machine of `node`. */
export async function pgReplica(cluster: DemoCluster, node: string, ...args: string[]): Promise<Ran> {
  return command(cluster, ...args, "--socket", cluster.node(node).socketPath);
}

/** Like `pgReplica`, but throws if the command fails. Returns all its output. */
export async function succeed(cluster: DemoCluster, node: string, ...args: string[]): Promise<string> {
  const { code, out, err } = await pgReplica(cluster, node, ...args);
  assert.equal(code, 0, `${out}\n${err}`);
  return `${out}\n${err}`;
}

/** pg_replica with exactly these arguments. */
export async function command(cluster: DemoCluster, ...args: string[]): Promise<Ran> {
  return collect(cluster.spawn(args, "pipe"));
}

export async function psql(cluster: DemoCluster, url: string, sql: string): Promise<Ran> {
  const env = { ...process.env, PGPASSFILE: cluster.passfile, PGCONNECT_TIMEOUT: "5" };
  return collect(
    spawn(join(cluster.bindir, "psql"), ["-XAtq", "-d", url, "-c", sql], { env, stdio: ["ignore", "pipe", "pipe"] }),
  );
}

export function collect(child: ReturnType<typeof spawn>): Promise<Ran> {
  let out = "";
  let err = "";
  child.stdout?.on("data", (data: Buffer) => {
    out += data.toString();
  });
  child.stderr?.on("data", (data: Buffer) => {
    err += data.toString();
  });
  return new Promise((resolve, reject) => {
    child.on("error", reject);
    child.on("close", (code) => resolve({ code, out: out.trim(), err: err.trim() }));
  });
}
