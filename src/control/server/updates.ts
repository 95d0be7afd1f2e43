/** Programs that were replaced under a running node, and the rules that keep its automatic restart from repeating harm. */
import type { Millis } from "../../raft/types.js";
import { abbreviate } from "../config/diff.js";
import { operationName, type WithOperations } from "../operations/progress.js";
import type { Operation } from "../state/operations/record.js";
import { type Finding, restartBlocker, warning } from "../values/findings.js";

/** "system" stands for any other executable or library that the node has loaded, such as OpenSSL or an extension. */
export type Program = "PostgreSQL" | "pg_replica" | "system";

export interface Update {
  readonly programs: readonly Program[];
  /** The names of the replaced files, if the program is "system". */
  readonly files?: readonly string[];
  /** The wall-clock time at which the server's executable was installed. */
  readonly installedAtMs: Millis;
  /** Why the new programs cannot be started yet, or null. */
  readonly obstacle: string | null;
  /** Set if the obstacle is a package that dpkg has begun to install. */
  readonly isUnconfigured?: true;
  /** True if Debian's package would have restarted this server, had pg_replica not taken it over. */
  readonly isRestartSuppressed: boolean;
}

/** The user who starts the automatic restarts. */
export const updateUser = "restart_after_update";

const maxAttempts = 3;

export function isAutomatic({ requestedBy }: Operation): boolean {
  return requestedBy.startsWith(`${updateUser} `);
}

/**
 * Returns why the restart of `node` is now up to an operator, or null.
 * @param attempts those of this agent, because the state keeps only the last few operations
 */
export function whyLeftToOperator(
  { operations = [] }: WithOperations,
  node: string,
  { installedAtMs }: Update,
  attempts: number,
): string | null {
  const restarts = operations.filter(({ plan }) => plan.kind === "rollingRestart");
  const last = restarts.at(-1);
  // That server may be back only because its update was undone, so a healthy cluster is no proof of the new programs.
  if (last?.failure?.code === "timeout" && last.canceledBy === undefined)
    return `a server did not return in time from ${operationName(last)}`;
  const sinceUpdate = restarts.filter((restart) => isAutomatic(restart) && restart.updatedAtMs >= installedAtMs);
  // Canceling an operation that has failed only dismisses the failure.
  const canceled = sinceUpdate.find(({ status, canceledBy }) => status !== "failed" && canceledBy !== undefined);
  if (canceled !== undefined) return `${operationName(canceled)} was canceled`;
  const recorded = sinceUpdate.filter(({ plan }) => plan.steps[0]?.node === node).length;
  return Math.max(attempts, recorded) >= maxAttempts ? `it was tried ${maxAttempts} times` : null;
}

export function describeUpdate({ programs, files }: Update): string {
  return files === undefined ? programs.join(" and ") : abbreviate(files);
}

/** apt refuses to run after dpkg was killed, and dpkg alone cannot fetch a package that it has only half unpacked. */
const finishWithDpkg =
  'If no installation is still running, run "dpkg --configure -a; apt-get install --fix-broken" on that node.';

/** @param outlook what will happen, or what the operator should do */
export function updateFinding(update: Update, outlook: string): Finding {
  const { programs, obstacle } = update;
  const subject = programs.join(" and ");
  const names = describeUpdate(update);
  if (obstacle !== null) {
    const repair = update.isUnconfigured ? finishWithDpkg : "Let the installation finish, or repair it.";
    const problem = `the update of ${names} is incomplete: ${obstacle}`;
    return restartBlocker("update", subject, problem, `${repair} The server then needs a restart.`);
  }
  const risk = programs.includes("PostgreSQL") ? ", and sessions may fail to load libraries such as PL/pgSQL" : "";
  return warning("update", subject, `a restart is pending after an update of ${names}${risk}`, outlook);
}
