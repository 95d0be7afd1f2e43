/** What a vote-only agent does for `prepare`, whether `prepare` has started it or it has outlived its server. */

import { closeSync, openSync } from "node:fs";
import type { Socket } from "node:net";
import type { Readable } from "node:stream";
import type { Question } from "../../lifecycle/verdict.js";
import type { Agent } from "../agent.js";
import type { SupervisorLink } from "./supervisor-link.js";
import { compatibilityKey, type VoteOnlyReply } from "./vote-only-request.js";

/** Ties the agent to `prepare`, which sends the progress of a rewind or clone to `input`, in percent. */
export function followPrepare(agent: Agent, input: Readable): void {
  input.on("data", (lines: unknown) => {
    agent.rejoinPercent = Math.trunc(Number(String(lines).trim().split("\n").at(-1)));
  });
  // Exit with `prepare`, however it ends, because its successor or the server needs the state directory.
  for (const event of ["end", "close", "error"]) input.on(event, () => process.exit(0));
  process.on("SIGHUP", () => agent.filesMayHaveChanged());
}

/** Returns the function that sends news to `prepare`. The last news is the verdict and the exit status. */
export function reportTo(agent: Agent, write: (line: string) => unknown): (news: VoteOnlyReply) => void {
  const tell = (news: VoteOnlyReply) => void write(`${JSON.stringify(news)}\n`);
  process.on("exit", (exitCode) => {
    if (agent.verdict !== null) tell({ verdict: agent.verdict });
    tell({ exitCode });
  });
  return tell;
}

/** If this agent declines, or fails at any point, `prepare` starts a new one. */
export async function answerPrepare(
  agent: Agent,
  link: SupervisorLink,
  socket: Socket,
  request: string,
): Promise<void> {
  const prefix = compatibilityKey();
  const order = request.startsWith(prefix) ? (JSON.parse(request.slice(prefix.length)) as Question) : null;
  if (order === null || !(await agent.offer(order.duty))) return void socket.destroy();
  if (!socket.readable) process.exit(0);
  const tell = reportTo(agent, (line) => socket.write(line));
  link.logTo = (log) => tell({ log });
  leaveServerLog();
  followPrepare(agent, socket);
  tell({ isTaken: true });
  await agent.answer(order, () => tell({ isBusy: true }));
}

/** The old server's logging collector runs until its pipe is closed, and would keep `prepare` from changing the data. */
function leaveServerLog(): void {
  for (const fd of [1, 2]) {
    closeSync(fd);
    // Node.js has no dup2(). If another thread has taken the number, stray output would damage that thread's file.
    if (openSync("/dev/null", "w") !== fd) process.exit(1);
  }
}
