/** What a vote-only agent does for `prepare`, whether `prepare` has started it or it has outlived its server. */

import { randomUUID } from "node:crypto";
import { closeSync, openSync } from "node:fs";
import type { Socket } from "node:net";
import type { Readable } from "node:stream";
import { healthyPrimary, leadingMember } from "../../control/view/progress.js";
import { failedStarts } from "../../postgres/prepare/last-start.js";
import { cloneRepository } from "../../postgres/prepare/repository.js";
import { cleanShutdownLsn, writeStartTicket } from "../../postgres/server/primary-start.js";
import type { Agent } from "../agent.js";
import { stayBetweenStarts } from "../exit-rule.js";
import type { SupervisorLink } from "./supervisor-link.js";
import { compatibilityKey, type VoteOnlyReply, type VoteOnlyRequest } from "./vote-only-request.js";

/** Ties the agent to `prepare`, which sends the progress of a rewind or clone to `input`, in percent. */
export function followPrepare(agent: Agent, input: Readable): void {
  input.on("data", (lines: unknown) => {
    agent.rejoinPercent = Math.trunc(Number(String(lines).trim().split("\n").at(-1)));
  });
  // Exit with `prepare`, however it ends, because its successor or the server needs the state directory.
  for (const event of ["end", "close", "error"]) input.on(event, () => process.exit(0));
  process.on("SIGHUP", () => agent.filesMayHaveChanged());
}

/** A rejoin needs only the vote, and the agent itself sees a hold through. */
export async function serveVoteOnly(
  agent: Agent,
  { duty: purpose, claimFor }: VoteOnlyRequest,
  onBusy: () => void,
): Promise<void> {
  if (claimFor !== undefined) await claimRestart(agent, claimFor, agent.config().stateDir);
  else if (purpose === "start") await endUnlessNeeded(agent, onBusy);
}

/** If this agent declines, or fails at any point, `prepare` starts a new one. */
export async function answerPrepare(
  agent: Agent,
  link: SupervisorLink,
  socket: Socket,
  request: string,
): Promise<void> {
  const prefix = compatibilityKey();
  const order = request.startsWith(prefix) ? (JSON.parse(request.slice(prefix.length)) as VoteOnlyRequest) : null;
  if (order === null || !(await agent.offer(order.duty))) return void socket.destroy();
  if (!socket.readable) process.exit(0);
  const tell = (news: VoteOnlyReply) => void socket.write(`${JSON.stringify(news)}\n`);
  link.logTo = (log) => tell({ log });
  leaveServerLog();
  followPrepare(agent, socket);
  process.on("exit", (exitCode) => tell({ exitCode }));
  tell({ isTaken: true });
  await serveVoteOnly(agent, order, () => tell({ isBusy: true }));
}

/** The old server's logging collector runs until its pipe is closed, and would keep `prepare` from changing the data. */
function leaveServerLog(): void {
  for (const fd of [1, 2]) {
    closeSync(fd);
    // Node.js has no dup2(). If another thread has taken the number, stray output would damage that thread's file.
    if (openSync("/dev/null", "w") !== fd) process.exit(1);
  }
}

/** Claims the restart permit for the data directory `pgdata`, and exits. */
async function claimRestart(agent: Agent, pgdata: string, stateDir: string): Promise<void> {
  const lsn = await cleanShutdownLsn(pgdata);
  const isClaimed = lsn !== null && (await agent.components?.inPlace.claim(lsn, randomUUID())) === true;
  // The claim can take a while, during which someone may have started the server.
  if (isClaimed && (await cleanShutdownLsn(pgdata)) === lsn) await writeStartTicket(pgdata, stateDir);
  agent.terminate();
}

/** A passing fault is over by then, and the last parameters that worked have been tried. */
const startsBeforeRepair = 3;

/**
 * Exits so that the server's start can be retried. A restore needs this node's vote if no server starts. A server that keeps
 * failing may need `reinit`, which only this agent can accept.
 */
async function endUnlessNeeded(agent: Agent, onBusy: () => void): Promise<void> {
  const { stateDir, server } = agent.config();
  const hasBackups = cloneRepository(server.pgdata) !== null;
  const keepsFailing = failedStarts(server.pgdata, stateDir) >= startsBeforeRepair;
  const { components } = agent;
  if (components === null) return agent.terminate();
  const isNeeded = () => {
    // `prepare` begins the re-clone when this agent has exited.
    if (components.serverStatus.rejoining) return false;
    if (agent.isMissed || components.reconciler.isRecloneAsked) return true;
    // A busy or distant cluster may take longer than the first gossip to tell of a restore or upgrade that this node has missed.
    if (components.gossipTable.isNew && !components.readBarrier.caughtUp) return true;
    // The start blocker ends this agent once it has written the hold, for which `prepare` looks next.
    if (components.startBlocker.isOutdated) return true;
    const view = agent.view();
    return (hasBackups && !healthyPrimary(view)) || (keepsFailing && leadingMember(view) !== undefined);
  };
  await stayBetweenStarts(components, isNeeded, onBusy);
  agent.terminate();
}
