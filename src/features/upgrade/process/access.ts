/** The agent's side of the commands in src/features/upgrade/agent/commands.ts. */
import { join } from "node:path";
import type { AgentHandle } from "../../../agent/environment.js";
import { CommandError } from "../../../agent/errors.js";
import { systemClock } from "../../../agent/process/system-clock.js";
import type { RunTask } from "../../../agent/process/tasks/protocol.js";
import { withTimeout } from "../../../agent/runtime/clock.js";
import { agentVersion } from "../../../agent/view.js";
import { describeError } from "../../../control/errors.js";
import { stagingPlace } from "../../../postgres/volumes/mounts.js";
import { readBytes } from "../../../storage/limited-read.js";
import type { UpgradeAccess } from "../agent/commands.js";
import type { NodeCheck } from "../tasks/types.js";

const longPollMs = 1000;
/** A check ends when its caller has not asked for this long. */
const abandonedMs = 15_000;

interface Check {
  readonly id: string;
  readonly result: Promise<NodeCheck>;
  readonly watchdog: NodeJS.Timeout;
  isRunning: boolean;
}

export function upgradeAccess(config: AgentHandle["config"], runTask: RunTask): UpgradeAccess {
  let last: Check | null = null;

  function start(...[id, request]: Parameters<UpgradeAccess["check"]>): Check {
    if (last?.isRunning) {
      throw new CommandError("in-progress", "another check for an upgrade is running", "Wait for it, and try again.");
    }
    const controller = new AbortController();
    const { server, advertiseDsn: dsn } = config();
    const input = { ...request, node: { ...server, dsn }, release: agentVersion };
    const result = runTask("checkUpgrade", input, { signal: controller.signal });
    const check = { id, result, watchdog: setTimeout(() => controller.abort(), abandonedMs).unref(), isRunning: true };
    const end = () => {
      check.isRunning = false;
    };
    result.then(end, end);
    return check;
  }

  return {
    async check(id, request) {
      last = last?.id === id ? last : start(id, request);
      last.watchdog.refresh();
      const result = await withTimeout(systemClock, longPollMs, last.result).catch((error: unknown) => {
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
