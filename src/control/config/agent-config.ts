/** A node's own settings, as opposed to the cluster configuration. */

import type { Millis } from "../../raft/types.js";
import type { Member } from "../state/member.js";
import type { Tags } from "../state/tags.js";
import type { HookCommands } from "./hooks.js";

/** Settings of one node, as the supervisor hands them over (names follow the GUCs). */
export interface AgentConfig extends HookCommands {
  /** Defaults to a data node. A witness has no server, so its `server` fields are empty. */
  readonly kind?: Member["kind"];
  /** Set for a vote-only agent, which runs while the server is being rewound or re-cloned, fails to start, or is held. */
  readonly standsInFor?: "rejoin" | "start" | "hold";
  readonly nodeId: string;
  readonly peers: ReadonlyArray<{ readonly name: string; readonly host: string; readonly port: number }>;
  readonly raftPort: number;
  readonly listenAddresses: string;
  readonly httpPort: number;
  readonly bootstrap: boolean;
  readonly synchronous: "async" | "quorum";
  /** True if `synchronous` is more than the default. Absent with the library of 0.9.0, whose default is `async`. */
  readonly isModeSet?: boolean;
  readonly failoverTimeoutMs: Millis;
  readonly failoverDelayMs: Millis;
  readonly leaseWaitMs: Millis;
  readonly restartAfterUpdate: "auto" | "on" | "off";
  readonly advertiseDsn: string;
  /** The role that other nodes use on this server. If empty, they use the user of `advertiseDsn`. */
  readonly replicationUser: string;
  readonly connectionWaitMs: Millis;
  /** Absent on a witness. */
  readonly prePromoteTimeoutMs?: Millis;
  readonly drainTimeoutMs: Millis;
  readonly unresponsiveTimeoutMs: Millis;
  readonly crashRecoveryTimeoutMs: Millis;
  readonly stateDir: string;
  readonly tags: Tags;
  readonly secretFile: string;
  readonly tlsCertFile: string;
  readonly tlsKeyFile: string;
  readonly tlsCaFile: string;
  /** If empty, HTTP is read-only for clients without certificates. */
  readonly httpTokenFile: string;
  /** Absent on a witness. */
  readonly httpConfigTokenFile?: string;
  /** If empty, HTTP does not use TLS. */
  readonly httpTlsCertFile: string;
  readonly httpTlsKeyFile: string;
  /** The CA for HTTP client certificates. If empty, none are accepted. */
  readonly httpTlsCaFile: string;
  /** If true, reads also need the token or a certificate, and health checks reveal only their status. */
  readonly httpProtectReads: boolean;
  readonly logLevel: "debug" | "info" | "warning" | "error";
  /** In bytes, or -1 for no limit. Use `lagLimits`, which tells whether it applies. */
  readonly maximumLagOnFailover: number;
  /** True if nobody has set `maximumLagOnFailover`. */
  readonly hasDefaultLagSize: boolean;
  /** `pg_replica.maximum_lag_time_on_failover`; absent unless it is set. */
  readonly maximumLagTimeMs?: Millis;
  /** Bytes to keep free on the WAL volume; 0 disables the check. */
  readonly walSpaceReserve: number;
  /** Facts about the server the supervisor runs in. */
  readonly server: {
    readonly pgdata: string;
    readonly bindir: string;
    readonly port: number;
    readonly socketDirectory: string;
    readonly versionNum: number;
    readonly systemIdentifier: string;
    readonly postmasterPid: number;
    readonly dataChecksums: boolean;
    readonly configFile: string;
    /**
     * What pg_control said when this server started: a primary's clean shutdown, a crash that needs crash recovery, or a
     * recovery that it resumes. Absent with the library of 0.10.0.
     */
    readonly lastStop?: "shutdown" | "crash" | "recovery";
    /** True if the server's last run ended in a clean shutdown, also as a standby. Absent with the library of 0.10.0. */
    readonly wasShutDown?: boolean;
    /** True if the library guards and resets pooled sessions. Absent with the library of 0.10.0. */
    readonly guardsPools?: boolean;
    /** The socket names of the background workers; absent without a server. */
    readonly workers?: { readonly control: string; readonly sql: string };
  };
  /** Lets the marker session bypass the fence. It must never be logged. */
  readonly markerKey: string;
}

/** What applies on a witness, which has no options for these settings. */
export const witnessSettings = {
  replicationUser: "",
  connectionWaitMs: 0,
  drainTimeoutMs: -1,
  unresponsiveTimeoutMs: 15_000,
  crashRecoveryTimeoutMs: 30_000,
  /** With the default lease, a pause or network outage of 5 s causes no failover, even counting the time to reconnect. */
  failoverDelayMs: 4000,
  leaseWaitMs: 0,
  restartAfterUpdate: "off",
} as const satisfies Partial<AgentConfig>;
