// Inspects the pg_replica node on a booted machine.
import type { Machine } from "./machine.js";

export const sql = (machine: Machine, statement: string) =>
  machine.run(`cd /; runuser -u postgres -- psql -wXAtq -v ON_ERROR_STOP=1 <<'SQL'\n${statement}\nSQL`);

export const mainPid = (machine: Machine, unit = "pg_replica") =>
  machine.run(`systemctl show --property MainPID --value ${unit}`);

/** A shell expression for the agent's process ID. A minimal system has no pgrep. */
const agentPid = "$(grep -lsxz agent /proc/[0-9]*/cmdline | cut -d/ -f3 | sort -n | head -n 1)";

export const agentProgram = (machine: Machine) => machine.run(`readlink /proc/${agentPid}/exe`);

export const killAgent = (machine: Machine) => machine.run(`kill -KILL ${agentPid}`);
