/** The options of the commands for standby clusters. */
import type { DrainFlags } from "../options/drain.js";
import type { TimedFlags } from "../options/options.js";

export interface UpstreamFlags {
  readonly upstream?: string;
  readonly upstreamSlot?: string;
  readonly restoreCommand?: string;
}

export interface RoleFlags extends TimedFlags, UpstreamFlags, DrainFlags {
  readonly candidate?: string;
  readonly allowDataLoss?: boolean;
}
