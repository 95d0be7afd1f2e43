/** Where the server finds Node.js when `pg_replica.node_path` is not set. See find_program() in agent_process.c. */
import { join } from "node:path";

/** The link to the Node.js that pg_replica was installed for. It exists only if the installation has named one. */
export function privateRuntime(bindir: string): string {
  return join(bindir, "pg_replica_node");
}

/** @param program a path with its symbolic links resolved */
export function isPrivateRuntime(program: string): boolean {
  return program.endsWith("/pg_replica_runtime/bin/node");
}

export function isSystemRuntime(program: string): boolean {
  return program === "/usr/bin/node" || program === "/usr/local/bin/node";
}

/** The options of this Node.js process that apply to those that it starts. See run_agent() in agent_process.c. */
export const runtimeOptions: readonly string[] = process.execArgv.filter((option) => option === "--jitless");
