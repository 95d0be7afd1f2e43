/** `witness`: a voter without data and without PostgreSQL, for two data nodes. */

import { resolve } from "node:path";
import { type AgentConfig, witnessSettings } from "../../control/config/agent-config.js";
import { noHooks } from "../../control/config/hooks.js";
import { defaultLagBytes } from "../../control/failover/lag.js";
import { CliError } from "../errors.js";
import { parsePeers } from "../node/peers.js";

export interface WitnessFlags {
  readonly stateDir: string;
  readonly nodeId: string;
  readonly site?: string;
  readonly peers: string;
  readonly raftPort: number;
  readonly httpPort: number;
  readonly listenAddresses: string;
  readonly secretFile?: string;
  readonly httpTokenFile?: string;
  readonly httpTlsCertFile?: string;
  readonly httpTlsKeyFile?: string;
  readonly httpTlsCaFile?: string;
  readonly httpProtectReads?: boolean;
  readonly tlsCertFile?: string;
  readonly tlsKeyFile?: string;
  readonly tlsCaFile?: string;
  readonly logLevel: string;
  readonly maximumLagOnFailover?: number;
  readonly maximumLagTimeOnFailover?: number;
}

const logLevels = ["debug", "info", "warning", "error"] as const;

/** This applies until the cluster's lease duration is known. */
const firstFailoverTimeoutMs = 3000;

/** @throws CliError if the options are invalid */
export function witnessConfig(flags: WitnessFlags): AgentConfig {
  const stateDir = resolve(flags.stateDir);
  const peers = parsePeers(flags.peers);
  const own = peers.find(({ name }) => name === flags.nodeId);
  if (own === undefined) {
    throw new CliError(
      "not-in-peers",
      `--peers does not list ${flags.nodeId} itself, so the other nodes would not know where to reach it`,
      `Add ${flags.nodeId}=HOST:${flags.raftPort} to it.`,
    );
  }
  if (peers.length < 2) {
    throw new CliError("no-peers", "--peers lists no data node", "List the nodes of the cluster: a=HOST:7400,...");
  }
  const logLevel = logLevels.find((level) => level === flags.logLevel);
  if (logLevel === undefined) {
    throw new CliError(
      "bad-log-level",
      `invalid log level "${flags.logLevel}"`,
      `Use one of: ${logLevels.join(", ")}.`,
    );
  }
  return {
    ...witnessSettings,
    kind: "witness",
    nodeId: flags.nodeId,
    peers,
    raftPort: flags.raftPort,
    listenAddresses: flags.listenAddresses,
    httpPort: flags.httpPort,
    bootstrap: false,
    synchronous: "async",
    failoverTimeoutMs: firstFailoverTimeoutMs,
    advertiseDsn: "",
    stateDir,
    tags: {
      nofailover: false,
      failoverPriority: 100,
      nosync: false,
      noloadbalance: false,
      ...(flags.site && { site: flags.site }),
    },
    secretFile: file(flags.secretFile),
    httpTokenFile: file(flags.httpTokenFile),
    httpTlsCertFile: file(flags.httpTlsCertFile),
    httpTlsKeyFile: file(flags.httpTlsKeyFile),
    httpTlsCaFile: file(flags.httpTlsCaFile),
    httpProtectReads: flags.httpProtectReads === true,
    tlsCertFile: file(flags.tlsCertFile),
    tlsKeyFile: file(flags.tlsKeyFile),
    tlsCaFile: file(flags.tlsCaFile),
    logLevel,
    maximumLagOnFailover: flags.maximumLagOnFailover ?? defaultLagBytes,
    hasDefaultLagSize: flags.maximumLagOnFailover === undefined,
    ...(flags.maximumLagTimeOnFailover !== undefined && { maximumLagTimeMs: flags.maximumLagTimeOnFailover }),
    walSpaceReserve: 0,
    ...noHooks,
    server: {
      pgdata: stateDir,
      bindir: "",
      port: flags.raftPort,
      socketDirectory: stateDir,
      versionNum: 0,
      systemIdentifier: "",
      postmasterPid: 0,
      dataChecksums: false,
      configFile: "",
    },
    markerKey: "",
  };
}

function file(path: string | undefined): string {
  return path === undefined || path === "" ? "" : resolve(path);
}

export async function runWitnessCommand(flags: WitnessFlags): Promise<void> {
  const config = witnessConfig(flags);
  const { runWitness } = await import("../../agent/adapters/witness.js");
  await runWitness(config);
}
