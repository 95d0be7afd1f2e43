/** The agent's side of the commands in src/features/upgrade/agent/commands.ts. */
import { join } from "node:path";
import { systemClock } from "../../../agent/adapters/system-clock.js";
import type { RunTask } from "../../../agent/adapters/tasks/protocol.js";
import type { AgentHandle } from "../../../agent/environment.js";
import { CommandError } from "../../../agent/errors.js";
import { LongPoll } from "../../../agent/runtime/long-poll.js";
import { agentVersion } from "../../../agent/view.js";
import { describeError } from "../../../control/errors.js";
import { stagingPlace } from "../../../postgres/volumes/mounts.js";
import { readBytes } from "../../../storage/limited-read.js";
import type { UpgradeAccess } from "../agent/commands.js";
import type { NodeCheck } from "../tasks/types.js";

/** A check ends when its caller has not asked for this long. */
const abandonedMs = 15_000;

export function upgradeAccess(config: AgentHandle["config"], runTask: RunTask): UpgradeAccess {
  const checks = new LongPoll<NodeCheck>(systemClock, { waitMs: 1000 });
  /** Null unless a check is running. */
  let watchdog: NodeJS.Timeout | null = null;

  function start(request: Parameters<UpgradeAccess["check"]>[1], signal: AbortSignal): Promise<NodeCheck> {
    if (watchdog !== null) {
      throw new CommandError("in-progress", "another check for an upgrade is running", "Wait for it, and try again.");
    }
    const { server, advertiseDsn: dsn } = config();
    const input = { ...request, node: { ...server, dsn }, release: agentVersion };
    watchdog = setTimeout(() => checks.cancel(), abandonedMs).unref();
    return runTask("checkUpgrade", input, { signal }).finally(() => {
      clearTimeout(watchdog ?? undefined);
      watchdog = null;
    });
  }

  return {
    async check(id, request) {
      const asked = checks.ask(id, (signal) => start(request, signal));
      watchdog?.refresh();
      const result = await asked.catch((error: unknown) => {
        throw new CommandError("internal", `the check has failed: ${describeError(error)}`, "See that node's log.");
      });
      return result ?? null;
    },
    async parcelPart(part) {
      const path = join(stagingPlace(config().server.pgdata), "pgsql_tmp.upgrade", "parcel", String(part));
      const bytes = await readBytes(path).catch((error: unknown) => {
        throw new CommandError("no-operation", `could not read the upgraded files: ${describeError(error)}`);
      });
      return bytes.toString("base64");
    },
  };
}
