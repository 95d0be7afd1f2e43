// The proxy beside an application, set up with the commands of the manual. This process is on the application's host.
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import type pg from "pg";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { standing } from "../support/checks.js";
import { pgReplica } from "../support/commands.js";
import { TestPooler } from "./pooler.js";

export interface LocalProxy {
  /** The primary address, without a timeout. */
  readonly config: pg.ClientConfig;
  /** The same as a URL without the password. */
  readonly url: string;
  /** The pooled address. */
  readonly pooled: pg.ClientConfig;
  stop(): Promise<void>;
}

/** Resolves when the proxy serves the primary. Its ports are free ones, because several proxies may share this machine. */
export async function startLocalProxy(cluster: DemoCluster): Promise<LocalProxy> {
  const token = await pgReplica(cluster, (await standing(cluster)).primary, "proxy", "token", "--user", cluster.user);
  assert.equal(token.code, 0, token.err);
  const file = join(cluster.directory, "proxy-token");
  writeFileSync(file, token.out);
  const proxy = await TestPooler.startProxies(cluster, "--token-file", file);
  return {
    config: proxy.through(proxy.primaryPort),
    url: `postgresql://${cluster.user}@127.0.0.1:${proxy.primaryPort}/postgres`,
    pooled: proxy.config,
    stop: () => proxy.stop(),
  };
}
