/**
 * The agent of a witness. It votes and may be the Raft leader, but has no PostgreSQL server, supervisor or lease. It
 * runs until it is stopped.
 */

import type { AgentConfig } from "../../control/config/agent-config.js";
import { Agent } from "../agent.js";
import { describeWithHint } from "../errors.js";
import { builtInParts } from "./built-in-parts.js";
import { favorSmallSize } from "./gc.js";
import { recordLastError } from "./last-error.js";
import { noSupervisor as link } from "./no-supervisor.js";
import { credentialPaths, readManualNode } from "./provisioning/files.js";
import { systemEnvironment } from "./system-environment.js";

/** Exits with 0 when stopped and with 1 on a fatal error. The service manager restarts it. */
export async function runWitness(config: AgentConfig): Promise<void> {
  favorSmallSize();
  // `secure` cannot edit a witness's options.
  const current = (): AgentConfig =>
    readManualNode()?.pgdata === config.stateDir ? { ...config, ...credentialPaths } : config;
  const exit = (code: 0 | 1, error: unknown) => {
    if (code === 1) recordLastError(config, error);
    process.exit(code);
  };
  const agent = new Agent(current(), systemEnvironment(link, builtInParts, exit));
  process.on("SIGTERM", () => agent.terminate());
  process.on("SIGINT", () => agent.terminate());
  process.on("SIGHUP", () => agent.configChanged(current()));
  try {
    await agent.start();
  } catch (error) {
    link.log("error", `the witness cannot start: ${describeWithHint(error)}`);
    exit(1, error);
  }
}
