// Restores a node's volume, including its state directory, to an earlier state.
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import type { DemoNode } from "../../src/cli/demo/demo-cluster.js";

/** Of a node that writes nothing at the moment. @returns what puts its volume back; its host must be off then */
export function takeSnapshot(node: DemoNode): () => void {
  const copy = join(node.cluster.directory, `${node.name}.snapshot`);
  execFileSync("cp", ["-a", node.pgdata, copy]);
  return () => {
    // It has the inodes that it had: nothing tells it from the node's own.
    execFileSync("find", [node.pgdata, "-mindepth", "1", "!", "-type", "d", "-delete"]);
    execFileSync("cp", ["-a", `${copy}/.`, node.pgdata]);
  };
}
