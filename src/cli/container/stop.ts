/** The hidden command `container-stop`: switches over from a primary, and leaves a cluster that is being made smaller. */
import { setTimeout as sleep } from "node:timers/promises";
import { findAgent, readInformedView } from "../client/agent-client.js";
import { CliError, describeError, exitCodes } from "../errors.js";
import { CanceledError, runFailover } from "../manage/failover.js";
import { readUnloggedWarning } from "../manage/unlogged.js";
import { drainingAgentOf } from "../options/drain.js";
import type { Terminal } from "../output/terminal.js";
import { nextStopStep } from "./stop-plan.js";

/** Counts from when this node was last needed. */
const limitMs = 120_000;
/** Outlasts a DNS cache that sends a proxy to the candidate's former address. */
const unforcedMs = 45_000;
/** Outlasts the restart of a server. A node that is cloning has no agent. */
const agentWaitMs = 15_000;
const retryMs = 500;

/** @param staying see `nextStopStep` @throws CliError if the node is still needed when the time is up */
export async function runContainerStop(pgdata: string, staying: readonly string[], terminal: Terminal): Promise<void> {
  const startedMs = performance.now();
  const longestWaitMs = Math.max(limitMs, 1000 * Number(process.env.PG_REPLICA_STOP_WAIT_SECONDS) || 0);
  let neededMs = startedMs;
  let answeredMs = startedMs;
  let switchovers = 0;
  let reported = "";
  let hasDrainTimedOut = false;

  /** Returns what remains to be done, or null. */
  const advance = async (): Promise<string | null> => {
    const agent = await findAgent({ pgdata });
    const view = await readInformedView(agent);
    const hasUnloggedRows = view.primary === view.self.name && (await readUnloggedWarning(agent)) !== null;
    answeredMs = performance.now();
    const step = nextStopStep(view, staying, hasUnloggedRows);
    switch (step.kind) {
      case "stop":
        return null;
      case "wait":
        if (step.isNeeded) neededMs = answeredMs;
        return step.why;
      case "leave":
        return agent.call("remove", { node: view.self.name });
      case "switchover": {
        // The stop would end the sessions anyway, and each drain holds up all clients.
        const force = hasDrainTimedOut || answeredMs - neededMs > unforcedMs;
        const candidate = step.candidates[switchovers++ % step.candidates.length] ?? null;
        const options = { candidate, allowDataLoss: false, deadlineMs: 30_000, yes: true, dryRun: false };
        await runFailover(
          await drainingAgentOf({ pgdata, force }),
          { ...options, kind: "switchover" },
          terminal,
        ).finally(() => {
          answeredMs = performance.now();
          // A slow checkpoint must not use up the time for another attempt, or for the steps that follow.
          if (switchovers === 1) neededMs = answeredMs;
        });
        neededMs = answeredMs;
        return "this node is becoming a standby";
      }
    }
  };

  for (; ; await sleep(retryMs)) {
    const remaining = await advance().catch((error: unknown) => {
      hasDrainTimedOut ||= error instanceof CanceledError && error.isDrainTimeout;
      return describeError(error);
    });
    if (remaining === null) return;
    if (performance.now() > Math.min(startedMs + longestWaitMs, neededMs + limitMs, answeredMs + agentWaitMs)) {
      const hint = 'If this node is not to return, run "pg_replica remove" for it on another node.';
      throw new CliError("timeout", `could not prepare this node to stop: ${remaining}`, hint, exitCodes.failed);
    }
    if (remaining !== reported) terminal.note(`before stopping: ${remaining}`);
    reported = remaining;
  }
}
