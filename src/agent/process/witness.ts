/**
 * The agent of a witness: it votes, and may lead the Raft group, but it has no PostgreSQL server, no supervisor and no
 * lease word. It runs until it is told to end.
 */

import type { AgentConfig } from "../../control/types.js";
import { Agent } from "../agent.js";
import { describeWithHint } from "../errors.js";
import { noSupervisor as link } from "./no-supervisor.js";
import { systemEnvironment } from "./system-environment.js";

/** Ends the process: with 0 when it is told to, with 1 when it can not go on. The service manager starts it again. */
export async function runWitness(config: AgentConfig): Promise<void> {
  const agent = new Agent(config, systemEnvironment(link, process.exit));
  process.on("SIGTERM", () => agent.terminate());
  process.on("SIGINT", () => agent.terminate());
  process.on("SIGHUP", () => agent.filesMayHaveChanged());
  try {
    await agent.start();
  } catch (error) {
    link.log("error", `the witness cannot start: ${describeWithHint(error)}`);
    process.exit(1);
  }
}
