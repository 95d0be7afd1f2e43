/** What the agent knows about the local server. `ServerMonitor` and `Shutdown` write it, and the other components read it. */

import type { AgentConfig } from "../../control/config/agent-config.js";
import type { Token } from "../../control/values/token.js";
import type { ServerObservation } from "../../postgres/observation.js";
import { modeOf } from "../runtime/mode.js";

export interface WritableServerStatus {
  /** The result of the latest poll, or null if there is none that still applies. */
  observation: ServerObservation | null;
  /**
   * The server's marker as last read, or undefined before the first read. It outlasts `observation`, because the
   * agent's requests can fail while the server serves other clients.
   */
  lastMarker: Token | null | undefined;
  /** True once the postmaster has exited. Only the next agent will see a running server. */
  serverGone: boolean;
  /** True once the server has been told to stop or has been fenced for a switchover. */
  leaving: boolean;
  /** True from the stop for a rejoin until the server is back, including in the vote-only agent. */
  rejoining: boolean;
}

export type ServerStatus = Readonly<WritableServerStatus>;

export function initialServerStatus(config: AgentConfig): WritableServerStatus {
  const { isRejoining } = modeOf(config);
  return {
    observation: null,
    lastMarker: undefined,
    serverGone: isRejoining,
    leaving: isRejoining,
    rejoining: isRejoining,
  };
}

/** Why this server is not fit to stay primary, or null. */
export function whyUnfit(status: ServerStatus, health: { unfit(): string | null }): string | null {
  if (status.serverGone) return "the local server is gone";
  if (status.leaving) return "the local server is being stopped";
  return health.unfit();
}
