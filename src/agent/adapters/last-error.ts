/**
 * The error with which an agent has exited, for the commands that find no agent to ask. The file is beside the agent's socket,
 * because the state directory may be full, unwritable or another node's.
 */
import { existsSync, renameSync, writeFileSync } from "node:fs";
import * as v from "valibot";
import type { AgentConfig } from "../../control/config/agent-config.js";
import { describeError } from "../../control/errors.js";
import { removeFileSync } from "../../storage/durable-file.js";
import { errorCode } from "../../storage/errors.js";
import { readText } from "../../storage/limited-read.js";
import { hintOf } from "../errors.js";
import { localSocketPath } from "./local-socket.js";
import { describeNewIdentity } from "./location.js";

const schema = v.object({
  atMs: v.number(),
  /** 0 on a witness. */
  postmasterPid: v.number(),
  isRolledBack: v.boolean(),
  message: v.string(),
  hint: v.string(),
});
export type LastError = v.InferOutput<typeof schema>;

export const lastErrorSuffix = ".error";

/** An agent that keeps failing writes the file again well within this time. */
const recentMs = 60_000;

/** Ignores its own failure, because the log has the error too. */
export function recordLastError(config: AgentConfig, error: unknown): void {
  const { socketDirectory, port, postmasterPid } = config.server;
  const isRolledBack = errorCode(error) === "RAFT_ROLLED_BACK";
  const hint = isRolledBack ? describeNewIdentity(config.stateDir) : hintOf(error);
  // A storage error repeats its hint in its message.
  const message = hint === "" ? describeError(error) : describeError(error).replace(`. ${hint}`, "");
  const last: LastError = { atMs: Date.now(), postmasterPid, isRolledBack, message, hint };
  const file = localSocketPath(socketDirectory, port) + lastErrorSuffix;
  try {
    removeFileSync(`${file}.tmp`);
    // In /tmp, another user could have made the name a link.
    writeFileSync(`${file}.tmp`, `${JSON.stringify(last)}\n`, { flag: "wx", mode: 0o600 });
    renameSync(`${file}.tmp`, file);
  } catch {
    // The socket's directory may be what is wrong.
  }
}

/** Returns null unless an agent of the running server has failed recently. */
export async function readLastError(socketPath: string): Promise<LastError | null> {
  const text = await readText(socketPath + lastErrorSuffix).catch(() => "");
  const parsed = v.safeParse(v.pipe(v.string(), v.parseJson(), schema), text);
  if (!parsed.success) return null;
  const { atMs, postmasterPid } = parsed.output;
  const isSameServer = postmasterPid === 0 || existsSync(`/proc/${postmasterPid}`);
  return isSameServer && Math.abs(Date.now() - atMs) < recentMs ? parsed.output : null;
}
