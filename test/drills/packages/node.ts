// Inspects the pg_replica node on a booted machine.
import assert from "node:assert/strict";
import { waitFor } from "../../harness/wait.js";
import { type Machine, pollMs, timeoutMs } from "./machine.js";

export const sql = (machine: Machine, statement: string) =>
  machine.run(`cd /; runuser -u postgres -- psql -wXAtq -v ON_ERROR_STOP=1 <<'SQL'\n${statement}\nSQL`);

/** Repeats a statement until it returns exactly these rows. */
export async function waitForRows(machine: Machine, statement: string, expected: string): Promise<void> {
  const matches = () => sql(machine, statement).then((rows) => rows === expected || rows);
  await waitFor(`"${statement}" to return "${expected}"`, matches, timeoutMs, pollMs);
}

/** Repeats a command until its output or its error matches. */
export async function waitForOutput(machine: Machine, command: string, expected: RegExp): Promise<RegExpMatchArray> {
  let output = "";
  const matches = async () => {
    output = await machine.run(`{ ${command}; } 2>&1 || true`);
    return expected.test(output) || output;
  };
  await waitFor(`"${command}" to print ${expected}`, matches, timeoutMs, pollMs);
  return output.match(expected) ?? assert.fail();
}

/** Runs a pg_replica command once its checks pass, which they may not just after another change. */
export async function whenAllowed(machine: Machine, command: string): Promise<void> {
  const isAllowed = () => machine.run(`pg_replica ${command} --dry-run`).then(() => true);
  await waitFor(`"${command}" to be allowed`, isAllowed, timeoutMs, pollMs);
  await machine.run(`pg_replica ${command} --yes`);
}

export const mainPid = (machine: Machine, unit = "pg_replica") =>
  machine.run(`systemctl show --property MainPID --value ${unit}`);

/** A shell expression for the agent's process ID. A minimal system has no pgrep. */
const agentPid = "$(grep -lsxz agent /proc/[0-9]*/cmdline | cut -d/ -f3 | sort -n | head -n 1)";

export const agentProgram = (machine: Machine) => machine.run(`readlink /proc/${agentPid}/exe`);

export const killAgent = (machine: Machine) => machine.run(`kill -KILL ${agentPid}`);
