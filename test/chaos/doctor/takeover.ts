// Finds out whether a failover has worked, as an application would.

import { setTimeout as delay } from "node:timers/promises";
import { waitUntil } from "../../../src/cli/client/wait-until.js";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import type { DemoCluster, DemoNode } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { describeError } from "../../../src/control/errors.js";
import type { NodeView } from "../../../src/control/view/node-view.js";
import type { Sessions } from "../sessions.js";
import type { Ask } from "../streams/tables.js";
import { commit, missingData } from "./data.js";
import type { Takeover } from "./verdicts.js";
import type { Views } from "./views.js";

const attemptMs = 2000;

export interface Aftermath {
  readonly cluster: DemoCluster;
  readonly views: Views;
  readonly killed: DemoNode;
  /** If an accident keeps new clients out, the sessions that were opened before it. */
  readonly sessions: Sessions | null;
  /** The rows that a new primary must have. */
  readonly required: readonly number[];
}

/** Waits until another node acknowledges a commit, and then checks its data. */
export async function awaitTakeover(aftermath: Aftermath, limitMs: number): Promise<Takeover> {
  const { views, killed, required } = aftermath;
  const startMs = performance.now();
  let takeover: Takeover | undefined;
  const hasTakenOver = async () => {
    const survivors = views.all.filter(({ self }) => self.name !== killed.name);
    const name = survivors.find(({ self }) => self.writable)?.self.name;
    if (name === undefined) return `no primary: ${describe(survivors)}`;
    const server = clientOf(aftermath, name);
    try {
      await commit(server);
    } catch (error) {
      return `${name} is open, but a client cannot commit: ${describeError(error)}`;
    }
    const committed = `${name} committed after ${(performance.now() - startMs).toFixed()} ms`;
    const missing = await missingData(server, required);
    takeover = { worked: missing === null, detail: missing === null ? committed : `${committed}, but ${missing}` };
    return true;
  };
  const wait = await waitUntil(limitMs, 100, hasTakenOver);
  return (
    takeover ?? {
      worked: false,
      detail: `after ${limitMs} ms, ${wait.kind === "timed-out" ? wait.why : "no takeover was recorded"}`,
    }
  );
}

function clientOf({ cluster, sessions }: Aftermath, name: string): Ask {
  const node = cluster.node(name);
  if (sessions !== null) {
    const giveUp = () => delay(attemptMs).then(() => Promise.reject(new Error("the query timed out")));
    return (text) => Promise.race([sessions.query<never>(node, text), giveUp()]);
  }
  const config = { ...serverConfig(cluster, node), connectionTimeoutMillis: attemptMs, query_timeout: attemptMs };
  return (text) => withClient(config, async (client) => (await client.query(text)).rows);
}

function describe(views: readonly NodeView[]): string {
  const lines = views.map(
    ({ self, phase, leader, waitingFor }) =>
      `${self.name} is ${self.role} in phase ${phase} with leader ${leader ?? "unknown"}${waitingFor ? ` (${waitingFor})` : ""}`,
  );
  return lines.join("; ") || "no agent answers";
}
