/** Entry of the agent process: started by the supervisor with fd 3 and fd 4, exits with 0 or 1 only. */

import type { AgentConfig } from "../../control/config/agent-config.js";
import { useLibpqOf } from "../../postgres/client/libpq.js";
import type { OnCall } from "../../storage/state-dir-lock.js";
import { Agent } from "../agent.js";
import { AgentError, describeWithHint } from "../errors.js";
import { waitUntil } from "../runtime/clock.js";
import { keepStdioBlocking } from "./blocking-stdio.js";
import { favorSmallSize } from "./gc.js";
import { recordLastError } from "./last-error.js";
import { suspendFailedPart } from "./part-scope.js";
import type { Parts } from "./parts.js";
import { SupervisorLink } from "./supervisor-link.js";
import { systemClock } from "./system-clock.js";
import { systemEnvironment } from "./system-environment.js";
import { answerPrepare } from "./vote-only-run.js";

const configDeadlineMs = 10_000;
/** About what it costs to start a new agent instead. */
const taskTimeoutMs = 500;

export async function runAgent(openParts: () => Parts): Promise<void> {
  favorSmallSize();
  keepStdioBlocking();
  let agent: Agent | null = null;
  let firstConfig: ((config: AgentConfig) => void) | null = null;
  // After a reload while Node.js starts, one read can deliver several configurations before the agent exists.
  const earlyReloads: AgentConfig[] = [];
  const exit = (code: 0 | 1, message: string | null, error: unknown) => {
    if (code === 1 && agent !== null) recordLastError(agent.config(), error);
    end(link, code, message);
  };
  const link: SupervisorLink = new SupervisorLink({
    onConfig: (config) => {
      if (firstConfig !== null) {
        firstConfig(config);
        firstConfig = null;
      } else if (agent === null) earlyReloads.push(config);
      else agent.configChanged(config);
    },
    onShutdown: () => (agent === null ? process.exit(0) : agent.serverStopping()),
    onReleased: (message) => agent?.backendsEnded(message.gone),
    onSupervisorGone: () => (agent === null ? process.exit(0) : agent.supervisorGone()),
    onPostmasterGone: () => (agent === null ? process.exit(0) : agent.postmasterGone()),
    onProtocolError: (text) => {
      const problem = `${text}. Restart PostgreSQL with the service manager, so that it loads the installed release. A running server can be upgraded only from 0.9.0 or later`;
      exit(1, `error: ${problem}`, problem);
    },
  });
  const onUnhandled = (error: unknown) => {
    if (suspendFailedPart(error)) return;
    exit(1, `the agent failed: ${error instanceof Error ? (error.stack ?? error.message) : String(error)}`, error);
  };
  process.on("uncaughtException", onUnhandled);
  process.on("unhandledRejection", onUnhandled);
  process.on("SIGTERM", () => (agent === null ? process.exit(0) : agent.terminate()));
  process.on("SIGINT", () => (agent === null ? process.exit(0) : agent.terminate()));
  try {
    const parts = openParts();
    const config = await new Promise<AgentConfig>((resolve, reject) => {
      firstConfig = resolve;
      setTimeout(
        () => reject(new AgentError("no-config", `no configuration was received within ${configDeadlineMs} ms`)),
        configDeadlineMs,
      ).unref();
    });
    useLibpqOf(config.server.bindir);
    let runningTasks = 0;
    const tasks: Parts["tasks"] = (...call) => {
      runningTasks++;
      return parts.tasks(...call).finally(() => runningTasks--);
    };
    const onCall: OnCall = async (socket, request) => {
      await waitUntil(systemClock, () => runningTasks === 0, taskTimeoutMs);
      // Only the agent's exit cancels all of its tasks, which may be reading the data.
      if (agent === null || runningTasks > 0) socket.destroy();
      else await answerPrepare(agent, link, socket, request);
    };
    agent = new Agent(
      config,
      systemEnvironment(link, { ...parts, tasks }, (code, error) => exit(code, null, error), onCall),
    );
    const started = agent.start();
    for (const reloaded of earlyReloads) agent.configChanged(reloaded);
    await started;
  } catch (error) {
    exit(1, `the agent cannot start: ${describeWithHint(error)}`, error);
  }
}

/** Leaves a moment for the last log line to reach the supervisor. */
function end(link: SupervisorLink, code: 0 | 1, message: string | null): void {
  if (message !== null) link.log("error", message);
  if (link.logTo !== null) process.exit(code);
  process.exitCode = code;
  setTimeout(() => process.exit(code), 20);
}
