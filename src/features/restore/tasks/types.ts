/** What the steps of a restore and its tasks exchange. */

import type { Lsn } from "../../../control/values/lsn.js";
import type { RestorePlan } from "../../backups/state/plan.js";
import type { Wish } from "../../backups/state/target.js";

/** A role whose password a node or a pooler has in its files, as it is before the restore. */
export type OwnRole = {
  readonly name: string;
  readonly secret: string;
  readonly validUntil: string;
  /** For a pooler's role, the quoted names that it may look up. */
  readonly poolerRoles: string | null;
  readonly clusterId: string;
};

export type Restored = {
  readonly timeline: number;
  readonly forkLsn: Lsn;
  readonly endLsn: Lsn;
  readonly lastCommitAt: string | null;
  readonly warnings: readonly string[];
};

export type PlanRestore = (
  request: Wish & {
    readonly overwrites?: boolean | undefined;
    readonly clusterId: string;
    readonly presentTimeline: number | undefined;
  },
  signal: AbortSignal,
) => Promise<RestorePlan>;
