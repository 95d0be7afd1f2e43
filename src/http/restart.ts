/** Patroni's POST and DELETE /restart, which apply to the node that receives them. */

import * as v from "valibot";
import type { RestartRequest } from "../control/state/planned.js";
import { parseDurationMs } from "../control/values/quantity.js";
import { flagField, readBody } from "./body.js";
import type { NodeWrite } from "./node-writes.js";
import { type HttpRequest, type Reply, text } from "./responses.js";

const restartSchema = v.strictObject({
  restart_pending: flagField,
  role: v.nullish(v.picklist(["leader", "primary", "master", "replica", "standby"])),
  postgres_version: v.nullish(v.pipe(v.string(), v.regex(/^\d{1,4}(\.\d{1,4}){1,2}$/, 'a version such as "15.18"'))),
  schedule: v.nullish(v.string()),
  timeout: v.nullish(
    v.pipe(
      v.union([v.number(), v.string()]),
      v.transform((duration) => parseDurationMs(String(duration), "s") ?? 0),
      v.check((ms) => ms >= 1, 'a positive number of seconds or a duration such as "2min"'),
    ),
  ),
});

/** Answers 202 instead of waiting, because this agent exits with its server. */
export async function restart(request: HttpRequest, { view, command }: NodeWrite): Promise<Reply> {
  const { restart_pending, role, postgres_version, schedule, timeout } = await readBody(request, restartSchema);
  const args: RestartRequest & { node: string } = {
    node: view().self.name,
    inPlace: true,
    ...(restart_pending ? { pendingOnly: true } : {}),
    ...(role ? { role: role === "replica" || role === "standby" ? "replica" : "primary" } : {}),
    ...(postgres_version ? { olderThan: postgres_version } : {}),
    ...(timeout ? { timeoutMs: timeout } : {}),
  };
  if (typeof schedule === "string") {
    await command("scheduleRestart", { ...args, at: schedule });
    return text(202, "Restart scheduled");
  }
  try {
    // Scripts may rely on a bare request never interrupting writes.
    return text(202, String(await command("restart", { ...args, inPlace: args.role === "primary" })));
  } catch (error) {
    if (error instanceof Error && "code" in error && error.code === "conditions-not-met")
      return text(503, error.message);
    throw error;
  }
}

export async function cancelRestart(_request: HttpRequest, { view, command }: NodeWrite): Promise<Reply> {
  await command("unscheduleRestart", { node: view().self.name });
  return text(200, "scheduled restart deleted");
}
