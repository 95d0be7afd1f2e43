/** Builds an agent's `Environment` from the models. */

import { noServer } from "../../../src/agent/adapters/no-server.js";
import type { AgentHandle, Environment, HookCall } from "../../../src/agent/environment.js";
import { sleep } from "../../../src/agent/runtime/clock.js";
import type { Update } from "../../../src/control/server/updates.js";
import { formatToken } from "../../../src/control/values/token.js";
import type { LocalServer } from "../../../src/postgres/types.js";
import type { AgentProcess } from "../agent/agent-process.js";
import type { Cluster } from "../cluster/cluster.js";
import { secretMark } from "../cluster/credentials.js";
import { crash, stopRolledBack } from "../machines/lifecycle.js";
import { modelBackups } from "./backups.js";
import { modelConfiguration } from "./configuration.js";
import { modelContainment } from "./containment.js";
import { modelCredentialStore, modelLoginRoles, modelProvisioner, modelSecurer } from "./credential-store.js";
import { modelDataDirectory } from "./data-directory.js";
import { modelServer } from "./local-server.js";
import { modelPostmaster, modelStore, modelSupervisor } from "./machine.js";
import { modelNetwork } from "./network.js";
import { modelTasks } from "./tasks.js";

/** A real agent keeps running this long after it decides to exit. */
const exitDelayMs = 20;

export function modelEnvironment(cluster: Cluster, process: AgentProcess, agent: AgentHandle): Environment {
  const { world, machine } = process;
  let lastError = "";
  const link = modelSupervisor(cluster, process, (level, message) => {
    process.require(!message.includes(secretMark), "leak", "logs a secret");
    if (level === "error") lastError = message;
    world.note(`node ${process.id} ${level}: ${message}`);
    process.logged(message);
  });
  const createServer = () => ({
    ...modelServer(cluster, process, (line) => agent.lineDisabled(line)),
    loginRoles: modelLoginRoles(cluster, process),
  });
  const server = agent.hasServer ? checked(cluster, process, createServer()) : noServer;
  return {
    clock: process.clock,
    containment: modelContainment(process, agent),
    random: () => machine.random.uniform(),
    // The ID of a new member was reserved for this incarnation. Later values must differ, also on a rolled-back disk.
    randomUuid: () => (process.host.meta === null ? process.host.incarnation : `drawn at ${cluster.world.nowMs}`),
    host: {
      candidateAccess: () => cluster.faults.candidateAccess(process),
      provisioner: () => (cluster.knobs.rotates ? modelProvisioner(cluster) : null),
    },
    network: modelNetwork(cluster, process),
    store: modelStore(cluster, process),
    get server() {
      return agent.hasServer ? server : noServer;
    },
    postmaster: modelPostmaster(process, link),
    link,
    runHook: (call) => runHook(cluster, process, call),
    runStepTask: modelTasks(process),
    dataDirectory: process.host.absent ? undefined : modelDataDirectory(process),
    probes: null,
    findUpdate: cluster.knobs.installsUpdates ? async () => pendingUpdate(process) : undefined,
    access: {
      irrelevantFindings: cluster.knobs.irrelevantFindings,
      backups: agent.hasServer ? async () => modelBackups(cluster, process) : undefined,
      credentials: {
        areOwn: () => cluster.knobs.rotates,
        async areChanging() {
          const { staged, peerKeys } = cluster.credentials.files(process.id);
          return peerKeys !== null || Object.keys(staged).length > 0;
        },
        open: async () => modelCredentialStore(cluster, process),
        openSecurer: async () => modelSecurer(cluster, process),
      },
    },
    configuration: agent.hasServer ? modelConfiguration(process) : undefined,
    exit: (code) => {
      const isRolledBack = code === 1 && machine.rolledBack !== null;
      process.require(code === 0 || isRolledBack, "agent-failed", `exits: ${lastError}`);
      process.hasExited = true;
      if (isRolledBack) process.later(0, "exit", () => stopRolledBack(world, machine));
      else process.later(exitDelayMs, "exit", () => crash(world, machine, "agent"));
    },
  };
}

function pendingUpdate({ host: { update, life }, world }: AgentProcess): Update | null {
  if (update?.life !== life) return null;
  const obstacle = world.nowMs < update.finishedAtMs ? "dpkg has not finished" : null;
  return { programs: ["PostgreSQL"], installedAtMs: update.installedAtMs, obstacle, isRestartSuppressed: true };
}

/** Checks what must have happened before the agent promotes or repoints its server. */
function checked(cluster: Cluster, process: AgentProcess, server: LocalServer): LocalServer {
  const { host } = process;
  return {
    ...cluster.faults.withWaits(process, server),
    promote: (...args) => {
      const { current } = process.state;
      if (host.phase === "recovery" && process.hasPostmaster && current !== null) {
        const token = formatToken(current);
        process.require(
          host.nodeState.promotedUnder === token,
          "not-durable",
          "starts a promotion that it has not recorded",
        );
        process.require(
          host.config.prePromote === "" || process.approved === token,
          "not-approved",
          "is promoted without pre_promote",
        );
      }
      return server.promote(...args);
    },
    follow: (target) => {
      process.require(
        host.nodeState.pointedAt === formatToken(target.token),
        "not-durable",
        "follows a primary that it has not recorded",
      );
      return server.follow(target);
    },
  };
}

async function runHook(
  cluster: Cluster,
  process: AgentProcess,
  { role, token, signal }: HookCall,
): Promise<string | null> {
  if (role !== "promoting") {
    return process.call(1, `on_role_change ${role}`, () => {
      process.host.hookRole = role;
      return null;
    });
  }
  await sleep(process.clock, 1 + cluster.faults.hookMs(), signal);
  if (signal?.aborted) return "was canceled";
  if (cluster.chance(cluster.knobs.vetoChance)) {
    cluster.marks.promotionRefusedByHook++;
    return cluster.random.pick(["exited with 1", "timed out", "could not be run"]);
  }
  process.approved = formatToken(token);
  return null;
}
