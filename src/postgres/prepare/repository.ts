/** The clone source "repository", which an optional feature provides. */

import { Seam } from "../../control/values/seam.js";
import type { RejoinIntent } from "../../lifecycle/order.js";
import type { Layout } from "../../lifecycle/record.js";
import type { Rejoin } from "./rejoin.js";
import type { Source } from "./source.js";

export interface CloneRepository {
  /** True if the node has the settings of a repository. */
  isSetUp(pgdata: string): boolean;
  open(): Promise<{
    /** The bytes of WAL that a clone would hold. */
    walBytes(job: RepositoryJob): Promise<number>;
    /** Fills the staging directory. */
    restore(job: RepositoryJob): Promise<void>;
  }>;
}

export interface RepositoryJob {
  readonly rejoin: Rejoin;
  readonly intent: RejoinIntent;
  readonly primary: Source;
  readonly layout: Layout;
}

export const cloneRepositories = new Seam<CloneRepository>();

export function cloneRepository(pgdata: string): CloneRepository | null {
  return cloneRepositories.parts.find((repository) => repository.isSetUp(pgdata)) ?? null;
}
