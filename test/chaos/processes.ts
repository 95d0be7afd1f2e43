// Finds a server's processes by their titles, which works while logins fail or catalogs are locked.
import { readFileSync } from "node:fs";
import type { DemoNode } from "../../src/cli/demo/demo-cluster.js";
import { runningPids } from "../../src/postgres/os/processes.js";
import { waitFor } from "../harness/wait.js";

export type ProcessType = "walsender" | "walreceiver" | "startup" | "walwriter" | "checkpointer";

/** Waits until the node's server has at least `count` processes of this type, and returns them all. */
export function waitForProcesses(node: DemoNode, type: ProcessType, count = 1): Promise<number[]> {
  const title = new RegExp(`^postgres: (\\S+: )?${type}\\b`);
  const find = () => {
    const parent = `\nPPid:\t${node.postmasterPid()}\n`;
    const pids = runningPids().filter(
      (pid) => title.test(read(pid, "cmdline")) && read(pid, "status").includes(parent),
    );
    return pids.length >= count ? pids : `${pids.length} found`;
  };
  return waitFor(`${count} ${type} processes on ${node.name}`, find, 60_000, 200);
}

export function isStopped(pid: number): boolean {
  return read(pid, "status").includes("\nState:\tT");
}

function read(pid: number, file: string): string {
  try {
    return readFileSync(`/proc/${pid}/${file}`, "utf8");
  } catch {
    // The process has exited.
    return "";
  }
}
