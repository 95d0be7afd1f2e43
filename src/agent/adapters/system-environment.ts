/** The production environment: real clocks, sockets, files and processes. */

import { randomUUID } from "node:crypto";
import { existsSync, statSync } from "node:fs";
import { isIP } from "node:net";
import { hostname } from "node:os";
import { join } from "node:path";
import type { AgentConfig } from "../../control/config/agent-config.js";
import { splitAddress } from "../../control/diagnosis/view.js";
import { describeError } from "../../control/errors.js";
import { createServerConfiguration } from "../../postgres/cluster-config/server-configuration.js";
import { hasCrashed, pollControlFile } from "../../postgres/formats/control-file.js";
import { createLocalServer } from "../../postgres/local-server.js";
import { pendingOnStandby, readPendingRestart } from "../../postgres/observe/pending-restart.js";
import { whyNoPrimary } from "../../postgres/prepare/source.js";
import * as postmaster from "../../postgres/server/postmaster.js";
import { cleanShutdownLsn } from "../../postgres/server/primary-start.js";
import { readShutdownProgress } from "../../postgres/server/shutdown-progress.js";
import { unloggedFiles } from "../../postgres/server/unlogged.js";
import type { LocalServer, RestartProbes } from "../../postgres/types.js";
import { walVolumeFreeBytes } from "../../postgres/volumes/wal-volume.js";
import { LeftoverWal } from "../../postgres/wal/leftover-wal.js";
import { findLostCheckpoint } from "../../postgres/wal/lost-checkpoint.js";
import { readUnflushedToken } from "../../postgres/wal/lost-commits.js";
import { findReceivedWal, findWalEnd, readWal, streamWal } from "../../postgres/wal/wal-end.js";
import { oldestWalLsn } from "../../postgres/wal/wal-files.js";
import { probeWrite } from "../../storage/index.js";
import { Queue } from "../../storage/queue.js";
import type { OnCall } from "../../storage/state-dir-lock.js";
import { presented } from "../../transport/credentials.js";
import { addressesOf, createTransport, requireFreePort, rpcRequest } from "../../transport/index.js";
import { decodePayload, encodePayload } from "../../transport/payload.js";
import type { Transport } from "../../transport/types.js";
import type {
  AgentHandle,
  DataDirectory,
  Endpoints,
  Environment,
  Network,
  Postmaster,
  RunStepTask,
} from "../environment.js";
import { AgentError } from "../errors.js";
import type { Link } from "../link.js";
import type { Args } from "../requests/context.js";
import { Containment } from "../runtime/containment.js";
import { Problems } from "../runtime/logger.js";
import { modeOf } from "../runtime/mode.js";
import { loadCredentials } from "./credentials.js";
import { directoryProbes } from "./directory-probes.js";
import { featureAccess } from "./features.js";
import { garbageCollector, heapCheckIntervalMs, v8Heap } from "./gc.js";
import { hostAddresses } from "./host-addresses.js";
import { HttpEndpoint } from "./http-endpoint.js";
import { LocalSocket, localSocketPath } from "./local-socket.js";
import { noServer } from "./no-server.js";
import { partScope } from "./part-scope.js";
import type { Parts } from "./parts.js";
import { refusesConnections, whyNoConnection } from "./port-probe.js";
import { Provisioning } from "./provisioning/provisioning.js";
import { createProbes, createWitnessProbes, withFindings } from "./readiness-probes.js";
import { pollFilesEveryMs, RenewedFiles } from "./renewed-files.js";
import { runHook } from "./run-hook.js";
import { saveLocalNode } from "./save-node.js";
import { SecretFiles } from "./secret-files.js";
import { systemClock } from "./system-clock.js";
import { systemStore } from "./system-store.js";
import type { StepTaskNews } from "./tasks/operation.js";
import { type RunTask, taskCaller } from "./tasks/protocol.js";
import { createUpdateProbe } from "./update-probe.js";
import { createVolumeProbes } from "./volume-probes.js";

const restoreSocketEveryMs = 10_000;
const checkExpiryEveryMs = 3_600_000;

export function systemEnvironment(
  link: Link,
  parts: Parts,
  exit: Environment["exit"],
  onCall?: OnCall,
): (agent: AgentHandle) => Environment {
  return (agent) => {
    const runTask = taskCaller(parts.tasks, agent.config().server.bindir, agent.config().stateDir);
    const server = agent.hasServer ? localServer(agent, link, runTask) : noServer;
    const containment = new Containment({ log: agent.log, clock: systemClock, scope: partScope });
    const { network, endpoints, provisioning, renewed } = sockets(agent, parts, runTask, containment);
    const processes = localPostmaster(agent, link);
    const { inspect, parser } = server;
    return {
      network,
      endpoints,
      clock: systemClock,
      containment,
      random: Math.random,
      randomUuid: randomUUID,
      store: systemStore(agent.config(), onCall),
      get server() {
        return agent.hasServer ? server : noServer;
      },
      postmaster: processes,
      configuration:
        parser && createServerConfiguration({ installation: agent.config().server, inspect, parser }, processes),
      link,
      runHook,
      hostAddresses,
      access: featureAccess({ agent, server, provisioning, runTask }, containment.part("the start of a feature")),
      dataDirectory: modeOf(agent.config()).hasData ? localDataDirectory(agent.config(), runTask) : undefined,
      runStepTask: stepTasks(agent, runTask),
      get probes() {
        const view = () => agent.state() && agent.view();
        const probes = agent.hasServer
          ? createProbes(agent.config, server, runTask, () => agent.state(), view)
          : createWitnessProbes(agent.config, view);
        return probes && withFindings(probes, () => renewed.findings);
      },
      restartProbes: agent.hasServer ? createRestartProbes(agent.config().server.pgdata, server) : undefined,
      findUpdate: createUpdateProbe(agent.config()),
      archiveLeftovers:
        agent.hasServer && new LeftoverWal(agent.config().server.pgdata).exists
          ? (request, signal, onProgress) =>
              runTask("archiveLeftovers", { server: agent.config().server, request }, { signal, onProgress })
          : undefined,
      volumeProbes: createVolumeProbes(agent.config()),
      saveNode: agent.hasServer ? (facts) => saveLocalNode(agent.config(), facts) : undefined,
      host: {
        candidateAccess: () => ({
          inspect: (dsn) => runTask("inspectCandidate", dsn),
          ask: (dsn, command, args) => runTask("askCandidate", { dsn, command, args }),
        }),
        directories: directoryProbes,
        provisioner: () => provisioning.provisioner,
      },
      exit,
    };
  };
}

function localServer(agent: AgentHandle, link: Link, runTask: RunTask): LocalServer {
  const { server, markerKey } = agent.config();
  if (server.workers === undefined) {
    const message = "the server has started with the library of 0.9.0, which found too few background worker slots";
    throw new AgentError("no-workers", message, "Restart PostgreSQL with the service manager.");
  }
  return createLocalServer({
    ...server,
    markerKey,
    stateDir: agent.config().stateDir,
    // A reload may name another role, after which the old one can be dropped.
    get dsn() {
      return agent.config().advertiseDsn;
    },
    get replicationUser() {
      return agent.config().replicationUser;
    },
    log: (level, message) => agent.log[level](message),
    askReplay: () => link.replay(),
    askArchive: (range) => runTask("findArchivedTimelines", { installation: agent.config().server, range }),
    workers: { ...server.workers, postmasterPid: server.postmasterPid, status: () => link.status() },
    onLineDisabled: (line) => agent.lineDisabled(line),
  });
}

function localPostmaster({ config, log }: AgentHandle, link: Link): Postmaster {
  const { pgdata, postmasterPid } = config().server;
  const inode = () => existsSync(join(pgdata, "PG_VERSION")) && statSync(pgdata, { throwIfNoEntry: false })?.ino;
  const ownInode = inode();
  return {
    stop(mode) {
      link.stopServer(mode);
      // Also signal directly, because the supervisor may be frozen or gone.
      postmaster
        .stopServer(pgdata, mode, postmasterPid)
        .catch((error: unknown) => log.warning(`could not stop the server: ${describeError(error)}`));
    },
    skipRestartDelay() {
      try {
        postmaster.skipRestartDelay(postmasterPid);
      } catch (error) {
        log.warning(`could not signal pg_replica supervise: ${describeError(error)}`);
      }
    },
    reload: () => postmaster.reloadServer(pgdata, postmasterPid),
    runId: () => postmaster.serverRunOf(pgdata),
    isStopping: postmaster.stoppingPoll(pgdata),
    isStoppingOrGone() {
      try {
        return !existsSync(join(pgdata, "postmaster.pid")) || postmaster.isStopping(pgdata);
      } catch {
        // The files are unreadable, so trust the supervisor's shutdown notice.
        return true;
      }
    },
    isAsleep: () => postmaster.isAsleep(postmasterPid),
    hasCrashed: () => hasCrashed(pgdata),
    hasEndedWhole: () => postmaster.hasEndedWhole(pgdata),
    hasDataDirectory: () => ownInode !== false && inode() === ownInode,
    waitForShutdownCheckpoint: (timeoutMs) => postmaster.waitForShutdownCheckpoint(pgdata, timeoutMs),
    shutdownProgress: () => readShutdownProgress(pgdata, postmasterPid),
    endBackends: (pids) => postmaster.endBackends(pgdata, pids),
    readControlFile: () => pollControlFile(pgdata),
    walFreeBytes: () => walVolumeFreeBytes(pgdata),
    oldestWalLsn: () => oldestWalLsn(pgdata),
    // A scan outlasts its caller on slow storage. Scans that piled up would use the threads that the Raft log needs.
    unloggedFiles: new Queue().coalesce(() => unloggedFiles(pgdata)),
    probeWalWrite: () => probeWrite(join(pgdata, "pg_wal")),
    findWalEnd: (timeline, from) => findWalEnd(pgdata, timeline, from),
    findReceivedWal: (timeline, from, receivedLsn) => findReceivedWal(pgdata, timeline, from, receivedLsn),
    unflushedToken: () => readUnflushedToken(config().stateDir),
    streamWal: (timeline, from, to) => streamWal(pgdata, timeline, from, to),
    readWal: (timeline, from, to) => readWal(pgdata, timeline, from, to),
  };
}

/** The peer network and the endpoints share one set of credential files. */
function sockets(
  agent: AgentHandle,
  { page }: Parts,
  runTask: RunTask,
  containment: Containment,
): { network: Network; endpoints: Endpoints; provisioning: Provisioning; renewed: RenewedFiles } {
  const { config, log } = agent;
  let transport: Transport | null = null;
  let socket: LocalSocket | null = null;
  const files: SecretFiles = new SecretFiles({
    config,
    log,
    onCredentials: () => transport?.credentialsChanged(),
    onHttpTls: (tls) => http.renewTls(tls),
    onOtherKind: () => agent.terminate(),
  });
  const httpPart = containment.part("the HTTP endpoint");
  const renewal = containment.part("the renewal of credentials");
  const http = new HttpEndpoint({
    config,
    tls: () => files.httpTls,
    memberTls: () => files.memberTls,
    page,
    view: () => agent.view(),
    coreView: () => agent.coreView(),
    part: httpPart,
    command: (name, args, kind) => agent.command({ kind }, name, args),
    log,
  });
  const network: Network = {
    hostname,
    createTransport(options) {
      transport = createTransport({
        ...options,
        credentials: () => files.credentials,
        get enroll() {
          return provisioning.enrollmentHandler;
        },
      });
      return transport;
    },
    async request(address, request, timeoutMs, clusterId) {
      const isMember = request.kind === "command";
      // During a renewal, the certificate on disk may not match its key yet.
      const credentials = isMember ? await loadCredentials(config()).catch(() => files.credentials) : files.credentials;
      const name = isMember ? config().nodeId : "guest";
      return rpcRequest(
        {
          ...splitAddress(address),
          ...presented(credentials),
          peerKeys: credentials.peerKeys,
          timeoutMs,
          clusterId,
          name,
        },
        request,
      );
    },
    addressesOf: async (host) => (isIP(host) === 0 ? addressesOf(host) : []),
    whyNoConnection,
    refusesConnections,
    whyNoPrimary,
    whyNotClonable: (dsn) => {
      const { server, stateDir } = config();
      return runTask("whyNotClonable", { dsn, pgdata: server.pgdata, stateDir }).catch(describeError);
    },
    isAuthenticated: () => files.credentials.secrets.length > 0 || files.credentials.tls !== null,
    encodePayload: (subject, data) => encodePayload(files.credentials, subject, data),
    decodePayload: (subject, text) => decodePayload(files.credentials, subject, text),
    certificateEndMs: () => files.certificateEndMs,
    peerCa: () => files.peerCa,
    servesOtherCertificate: () => renewed.servesOtherCertificate,
  };
  const provisioning = new Provisioning(agent, network, () => files.readAgain());
  const renewed = new RenewedFiles(agent, files);
  const endpoints: Endpoints = {
    async prepare() {
      const { server, listenAddresses: addresses, raftPort, httpPort } = config();
      const problems = new Problems(log, systemClock.now);
      const command = (name: string, args: Args) => agent.command({ kind: "socket" }, name, args);
      socket = new LocalSocket(localSocketPath(server.socketDirectory, server.port), command, (text) =>
        problems.warn(text),
      );
      await socket.start();
      await provisioning.prepare();
      await renewed.start();
      await files.load();
      // A member that cannot be reached would count against the majority.
      await requireFreePort({ addresses, port: raftPort, setting: "pg_replica.raft_port" });
      if (httpPort !== 0) await requireFreePort({ addresses, port: httpPort, setting: "pg_replica.http_port" });
    },
    async open(scheduler) {
      await http.open();
      provisioning.start({ every: (everyMs, job, owner) => scheduler.every(everyMs, () => renewal.run(job), owner) });
      scheduler.every(restoreSocketEveryMs, () => void socket?.restore());
      scheduler.every(pollFilesEveryMs, () => void renewal.run(() => renewed.poll()));
      scheduler.every(checkExpiryEveryMs, () => renewal.run(() => files.warnOfExpiry()));
      scheduler.every(heapCheckIntervalMs, garbageCollector(v8Heap(), systemClock.now));
    },
    reloadCredentials() {
      void files.readAgain();
      renewal.attempt(() => renewed.reloaded());
      renewal.attempt(() => provisioning.reloaded());
    },
  };
  return { network, endpoints, provisioning, renewed };
}

/** Runs the tasks of operations in the agent's task processes. */
function stepTasks({ config, log }: Pick<AgentHandle, "config" | "log">, runTask: RunTask): RunStepTask {
  return (call, signal, onProgress) =>
    runTask(
      "operationTask",
      { ...call, config: { ...config(), markerKey: "" } },
      {
        signal,
        onProgress(value) {
          const news = value as StepTaskNews;
          if ("log" in news) log[news.level](news.log);
          else onProgress(news.progress);
        },
      },
    );
}

/** The local data directory, which can be used while its server is down. */
function localDataDirectory({ server, stateDir }: AgentConfig, runTask: RunTask): DataDirectory {
  const { pgdata, bindir } = server;
  return {
    useBinaries: async (major, named) =>
      void (await runTask("useBinaries", { pgdata, major, known: [...(named === undefined ? [] : [named]), bindir] })),
    swap: (endLsn) => runTask("swapData", { pgdata, stateDir, endLsn }),
    cleanUp: () => runTask("removeRemains", pgdata),
    cleanShutdownLsn: () => cleanShutdownLsn(pgdata),
    findLostCheckpoint: () => findLostCheckpoint(pgdata),
  };
}

function createRestartProbes(pgdata: string, server: Pick<LocalServer, "inspect">): RestartProbes {
  return {
    async pending() {
      const pending = await readPendingRestart(server.inspect);
      const [row] = await server.inspect<{ standby: boolean }>("SELECT pg_is_in_recovery() AS standby");
      return row?.standby ? { ...pending, settings: pendingOnStandby(pending, pgdata) } : pending;
    },
    async loadTime() {
      const [row] = await server.inspect<{ time: string }>(
        "SELECT extract(epoch FROM pg_conf_load_time())::text AS time",
      );
      return row?.time ?? "";
    },
  };
}
