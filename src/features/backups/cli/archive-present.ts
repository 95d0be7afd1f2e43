/** Has the primary archive its newest WAL before a restore. */
import { setTimeout as sleep } from "node:timers/promises";
import type { AgentClient } from "../../../cli/client/agent-client.js";
import { describeError } from "../../../control/errors.js";

/** How long the primary's archiver may make no progress. */
const archiveTimeoutMs = 30_000;
const archivePollMs = 50;

/** Returns null once everything up to now is in the archive, or why it is not. */
export async function archiveNow(agent: AgentClient, node: string): Promise<string | null> {
  try {
    let { segment, files } = await agent.call("archiveWal", { node });
    for (let untilMs = performance.now() + archiveTimeoutMs; files > 0; await sleep(archivePollMs)) {
      const before = files;
      ({ files } = await agent.call("archiveWal", { node, segment }));
      if (files < before) untilMs = performance.now() + archiveTimeoutMs;
      if (files > 0 && performance.now() > untilMs) return `${node} has not archived ${segment}`;
    }
    return null;
  } catch (error) {
    return describeError(error);
  }
}
