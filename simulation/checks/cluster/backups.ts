/** A scheduled backup is taken once per cluster, by the primary, and no failover or crash makes it fail. */

import type { ControlState } from "../../../src/control/state/control-state.js";
import type { Command } from "../../../src/control/state/entries.js";
import { currentHolder } from "../../../src/control/state/queries.js";
import { scheduleOf } from "../../../src/features/backups/state/policy.js";
import { branchOf } from "../../../src/features/backups/state/schedule.js";
import { Violation } from "../../engine/violation.js";
import type { Cluster } from "../../world/cluster/cluster.js";
import { contains, storedBackups } from "../../world/environment/backups.js";

export class BackupChecks {
  /** The turns of the schedule that a backup has served, by its kind. */
  readonly #served = new Set<string>();
  /** The job that was running when the faults ended. */
  #pending: number | null | undefined;

  constructor(readonly cluster: Cluster) {}

  committed(command: Command, before: ControlState, state: ControlState): void {
    const { job, range } = before.backups ?? {};
    if (command.type === "recordBackupRange" && command.range === null) this.#served.clear();
    if (job === undefined || job.kind === "verify" || state.backups?.job !== undefined) return;
    if (command.type === "failBackupJob")
      throw new Violation("backup-abandoned", `a backup failed: ${command.message}`);
    if (command.type !== "finishBackupJob") return;
    const backups = storedBackups(this.cluster);
    const stored = backups.find(({ result }) => result.label === command.result.label);
    const primary = this.cluster.servers[currentHolder(state) ?? 0];
    // A host that has crashed since may have lost WAL that it had not flushed.
    if (stored === undefined || primary === undefined || (primary.phase === "primary" && !contains(primary, stored))) {
      throw new Violation(
        "backup-off-history",
        `${command.result.label} is accepted, but is not of the primary's history`,
      );
    }
    const { fullMs, incrementalMs, anchorMs } = scheduleOf(state.config?.document.backup);
    const turnOf = (everyMs: number) =>
      `${branchOf(state)} ${everyMs} ${Math.floor((job.requestedAtMs - anchorMs) / everyMs)}`;
    if (range !== null && this.#served.has(turnOf(job.kind === "full" ? fullMs : incrementalMs))) {
      throw new Violation("backup-repeated", `a second ${job.kind} backup was taken in one turn of the schedule`);
    }
    this.#served.add(turnOf(incrementalMs));
    if (job.kind === "full") this.#served.add(turnOf(fullMs));
  }

  /** A standby cluster has no primary that could finish the job. */
  whyNotRecovered(): string | null {
    const { backups, standby } = this.cluster.truth;
    if (backups === undefined || standby !== undefined) return null;
    if (this.#pending === undefined) this.#pending = backups.job?.id ?? null;
    if (backups.job?.id === this.#pending) return `backup job ${this.#pending} has not ended`;
    return backups.lastBackup === undefined ? "there is no backup" : null;
  }
}
