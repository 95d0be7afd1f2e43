/** The systems of `bench/hiccups.sh`, and the routes of their clients. */
import type pg from "pg";
import { startLocalProxy } from "../../test/clients/local-proxy.js";
import { waitFor } from "../../test/harness/wait.js";
import { configureAll, setFailoverDelay } from "../../test/support/settings.js";
import { failoverDelayMs } from "../lib/defaults.js";
import { startPatroniTrio, startReplicaTrio, type Trio, type TrioOptions } from "../lib/trio.js";
import type { Route, SystemName } from "./result.js";

export interface System extends Trio {
  /** The addresses that a client tries in order. */
  readonly routes: ReadonlyMap<Route, readonly pg.ClientConfig[]>;
  /** Sets `pg_replica.failover_delay` to 0. @returns a function that restores it */
  removeDelay?(): Promise<() => Promise<void>>;
}

export async function startSystem(name: SystemName, options: TrioOptions): Promise<System> {
  if (name !== "patroni") return startReplica(name, options);
  const trio = await startPatroniTrio(options);
  return { ...trio, routes: directRoute(trio) };
}

async function startReplica(mode: string, options: TrioOptions): Promise<System> {
  const { cluster, ...trio } = await startReplicaTrio(options, { settings: { "pg_replica.synchronous": mode } });
  await waitFor(`${mode} mode`, async () => (await (await cluster.primary())?.view())?.synchronous === mode);
  const proxy = await startLocalProxy(cluster);
  const routes = directRoute(trio).set("proxy", [proxy.config]).set("pooled", [proxy.pooled]);
  const removeDelay = async () => {
    await setFailoverDelay(cluster, 0);
    // This runs while the old primary is down, so it cannot wait for all nodes.
    return () => configureAll(cluster, { "pg_replica.failover_delay": `${failoverDelayMs}ms` });
  };
  return { ...trio, routes, removeDelay };
}

function directRoute({ nodes }: Trio): Map<Route, pg.ClientConfig[]> {
  return new Map([["direct", nodes.map(({ config }) => config)]]);
}
