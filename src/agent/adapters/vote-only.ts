/** The entry of a new vote-only agent, which `prepare` starts if no agent has outlived the server or that one declines. */

import type { AgentConfig } from "../../control/config/agent-config.js";
import { describeError } from "../../control/errors.js";
import type { Question } from "../../lifecycle/verdict.js";
import { readMeta } from "../../storage/index.js";
import { Agent } from "../agent.js";
import { AgentError } from "../errors.js";
import type { VoteOnlyPurpose } from "../runtime/mode.js";
import { builtInParts } from "./built-in-parts.js";
import { noSupervisor as link } from "./no-supervisor.js";
import { systemEnvironment } from "./system-environment.js";
import { readVoteOnlyConfig } from "./vote-only-config.js";
import { followPrepare, reportTo } from "./vote-only-run.js";

/** Errors that a retry would not fix. */
const finalCodes: ReadonlySet<string> = new Set([
  "no-configuration",
  "no-member",
  "superseded",
  "half-refounded",
  "copied",
]);

/** Exits with 0 when stopped or not needed, with `refused` on a permanent error, and otherwise with 1. */
export async function runVoteOnlyAgent(stateDir: string, order: Question, refused: number): Promise<void> {
  try {
    const config = await memberConfig(stateDir, order.duty);
    const agent = new Agent(config, systemEnvironment(link, builtInParts, process.exit));
    followPrepare(agent, process.stdin);
    process.on("SIGTERM", () => agent.terminate());
    const tell = reportTo(agent, (line) => process.stdout.write(line));
    await agent.start();
    await agent.answer(order, () => tell({ isBusy: true }));
  } catch (error) {
    link.log("warning", `this node does not vote while its server is down: ${describeError(error)}`);
    process.exit(error instanceof AgentError && finalCodes.has(error.code) ? refused : 1);
  }
}

async function memberConfig(stateDir: string, purpose: VoteOnlyPurpose): Promise<AgentConfig> {
  const config = await readVoteOnlyConfig(stateDir, purpose);
  const meta = await readMeta(stateDir);
  if (meta !== null && meta.raftId !== 0) return config;
  throw new AgentError("no-member", `state directory ${stateDir} does not belong to a cluster member`);
}
