// Restores a node's volume, including its state directory, to an earlier state.
import { execFileSync, spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import { join } from "node:path";
import type { DemoNode } from "../../src/cli/demo/demo-cluster.js";

/** Of a node that writes nothing at the moment. @returns what puts its volume back; its host must be off then */
export function takeSnapshot(node: DemoNode): () => void {
  const copy = join(node.cluster.directory, `${node.name}.snapshot`);
  const { status, stderr } = spawnSync("cp", ["-a", node.pgdata, copy], {
    encoding: "utf8",
    env: { ...process.env, LC_ALL: "C" },
  });
  // Temporary files come and go during the copy.
  const errors = stderr.split("\n").filter((line) => line !== "" && !line.endsWith("No such file or directory"));
  if (status !== 0 && (errors.length > 0 || !existsSync(copy)))
    throw new Error(`could not copy ${node.pgdata}: ${stderr}`);
  return () => {
    // It has the inodes that it had: nothing tells it from the node's own.
    execFileSync("find", [node.pgdata, "-mindepth", "1", "!", "-type", "d", "-delete"]);
    execFileSync("cp", ["-a", `${copy}/.`, node.pgdata]);
  };
}
