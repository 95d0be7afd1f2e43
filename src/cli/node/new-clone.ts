/** Steps that apply to any node that was cloned from another server. */
import { writeNodeConfiguration } from "../../postgres/config/settings.js";
import { lowLimits } from "../../postgres/config/standby-limits.js";
import { CliError } from "../errors.js";
import type { Terminal } from "../output/terminal.js";
import { type NodeFlags, stateDirectory } from "./node-options.js";

export async function requireUnusedState(flags: NodeFlags): Promise<void> {
  const { migrateNode, readMeta } = await import("../../storage/index.js");
  const meta = await readMeta(stateDirectory(flags));
  // Formatting refuses a Raft log that has lost its identity, but looks for it only in today's place.
  if (meta === null) return migrateNode({ stateDir: stateDirectory(flags) });
  const message = `state directory "${stateDirectory(flags)}" belongs to node "${meta.nodeName}"`;
  throw new CliError(
    "is-node",
    message,
    "Use another pg_replica.state_dir, or move the directory aside if that node is gone.",
  );
}

/** Raises the limits that a standby may not set lower than its primary does. */
export async function raiseLimits(
  pgdata: string,
  bindir: string,
  among: readonly string[],
  terminal: Terminal,
): Promise<void> {
  const low = await lowLimits({ pgdata, bindir }, among);
  for (const { name, configured, recorded } of low) {
    terminal.note(`${name} = ${recorded}, as on the primary: ${configured} would have no effect`);
  }
  const raised = low.map(({ name, recorded }) => [name, String(recorded)] as const);
  if (raised.length > 0) writeNodeConfiguration(pgdata, Object.fromEntries(raised));
}
