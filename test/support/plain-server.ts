// Runs the data directory of a cluster's node with pg_ctl instead of `pg_replica supervise`.
import type { DemoNode } from "../../src/cli/demo/demo-cluster.js";
import { Server } from "../harness/server.js";

/** The server writes to the node's log, and ends when the cluster is destroyed. */
export function plainServer({ name, cluster, port }: DemoNode): Server {
  return new Server({ name, directory: cluster.directory, port, ownsDirectory: false });
}
