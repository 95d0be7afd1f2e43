/**
 * Every agent is a member: it runs Raft, the transport and HTTP. Its mode says what else it has. The mode changes at most
 * once, when an agent that has outlived its server becomes the vote-only agent for `prepare`.
 */

import type { AgentConfig } from "../../control/config/agent-config.js";
import { noHooks } from "../../control/config/hooks.js";

/** What `prepare` is waiting for while the agent keeps this node's vote. */
export type VoteOnlyPurpose = NonNullable<AgentConfig["standsInFor"]>;

export interface Mode {
  /** A postmaster has started the agent. It may have exited since. */
  readonly hasServer: boolean;
  readonly hasData: boolean;
  /** The agent serves `prepare`, with the settings of the server's last run. */
  readonly votesOnly: boolean;
  /** A rewind or a copy is replacing the data. */
  readonly isRejoining: boolean;
  /** The agent may replace the data, and decides when the server can start. */
  readonly isBlocked: boolean;
}

const member: Mode = { hasServer: false, hasData: false, votesOnly: false, isRejoining: false, isBlocked: false };
const voter: Mode = { ...member, hasData: true, votesOnly: true };

const modes: Readonly<Record<"data" | "witness" | VoteOnlyPurpose, Mode>> = {
  witness: member,
  data: { ...member, hasServer: true, hasData: true },
  start: voter,
  rejoin: { ...voter, isRejoining: true },
  hold: { ...voter, isBlocked: true },
};

export function modeOf({ kind, standsInFor }: Pick<AgentConfig, "kind" | "standsInFor">): Mode {
  return modes[standsInFor ?? kind ?? "data"];
}

/** The settings of a vote-only agent: the paths of secret files, but no secrets, hooks or logins. */
export function withoutServer(config: AgentConfig): AgentConfig {
  const { lastStop: _, wasShutDown: __, ...server } = config.server;
  return {
    ...config,
    bootstrap: false,
    advertiseDsn: "",
    replicationUser: "",
    markerKey: "",
    ...noHooks,
    server: { ...server, postmasterPid: 0 },
  };
}
