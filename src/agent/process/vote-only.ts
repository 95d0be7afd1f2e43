/**
 * The vote-only agent keeps this node's vote available while its server is down. `prepare` runs it during a rewind or
 * clone, and before retrying a failed start. It is the regular agent, with the node's identity and log but no server.
 */

import { randomUUID } from "node:crypto";
import { createInterface } from "node:readline";
import type { AgentConfig } from "../../control/config/agent-config.js";
import { describeError } from "../../control/errors.js";
import { healthyPrimary } from "../../control/view/progress.js";
import { cloneRepository } from "../../postgres/prepare/repository.js";
import { cleanShutdownLsn, writeStartTicket } from "../../postgres/server/primary-start.js";
import { readMeta } from "../../storage/index.js";
import { Agent } from "../agent.js";
import { AgentError } from "../errors.js";
import { builtInParts } from "./built-in-parts.js";
import { noSupervisor as link } from "./no-supervisor.js";
import { systemEnvironment } from "./system-environment.js";
import { readVoteOnlyConfig } from "./vote-only-config.js";

type Task = NonNullable<AgentConfig["standsInFor"]>;

/** Errors that a retry would not fix. */
const finalCodes: ReadonlySet<string> = new Set(["no-configuration", "no-member", "superseded", "half-refounded"]);

/** Time allowed for the first gossip, which connected peers send within milliseconds. */
const firstWordMs = 1000;
const lookEveryMs = 200;

/** Exits with 0 when stopped or not needed, with `refused` on a permanent error, and otherwise with 1. */
export async function runVoteOnlyAgent(
  stateDir: string,
  task: Task,
  refused: number,
  claimFor?: string,
): Promise<void> {
  // Exit with the parent, however it ends, because its successor or the server needs the state directory.
  for (const event of ["end", "close", "error"]) process.stdin.on(event, () => process.exit(0));
  const input = createInterface({ input: process.stdin });
  try {
    const config = await memberConfig(stateDir, task);
    const agent = new Agent(config, systemEnvironment(link, builtInParts, process.exit));
    // Each line is the progress of the rewind or clone, in percent.
    input.on("line", (line) => {
      agent.rejoinPercent = Math.trunc(Number(line));
    });
    process.on("SIGTERM", () => agent.terminate());
    process.on("SIGHUP", () => agent.filesMayHaveChanged());
    await agent.start();
    if (claimFor !== undefined) await claimRestart(agent, claimFor, stateDir);
    else if (task === "start") endUnlessMissed(agent, cloneRepository(config.server.pgdata) !== null);
  } catch (error) {
    link.log("warning", `this node does not vote while its server is down: ${describeError(error)}`);
    process.exit(error instanceof AgentError && finalCodes.has(error.code) ? refused : 1);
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

/** Exits if this node's vote is not needed, so that the server's start can be retried. A restore needs it if no server starts. */
function endUnlessMissed(agent: Agent, hasBackups: boolean): void {
  const sinceMs = performance.now();
  setInterval(() => {
    const isNeeded = agent.isMissed || (hasBackups && agent.components !== null && !healthyPrimary(agent.view()));
    if (!isNeeded && performance.now() - sinceMs >= firstWordMs) agent.terminate();
  }, lookEveryMs);
}

async function memberConfig(stateDir: string, task: Task): Promise<AgentConfig> {
  const config = await readVoteOnlyConfig(stateDir, task);
  const meta = await readMeta(stateDir);
  if (meta !== null && meta.raftId !== 0) return config;
  throw new AgentError("no-member", `state directory ${stateDir} does not belong to a cluster member`);
}
