/** The metrics of backups. Every node exports them, unless backups are not set up. */

import type { NodeView } from "../../../control/view/node-view.js";
import type { BackupsView } from "../state/view-types.js";

const seconds = (atMs: number | undefined) => (atMs === undefined ? null : atMs / 1000);

function metric(name: string, help: string, value: (backups: BackupsView) => number | null) {
  return {
    name: `backup_${name}`,
    help,
    value: ({ backups, self, standbyCluster }: NodeView) =>
      backups === undefined || self.state === "removed" || standbyCluster !== undefined ? null : value(backups),
  };
}

export const backupMetrics = [
  metric("last_timestamp_seconds", "When the last backup ended.", ({ lastBackup }) => seconds(lastBackup?.atMs)),
  metric("last_size_bytes", "Size of the database in the last backup.", ({ lastBackup }) => lastBackup?.bytes ?? null),
  metric("verified_timestamp_seconds", "When the last successful verification ended.", ({ lastVerification }) =>
    seconds(lastVerification?.atMs),
  ),
  metric("recoverable", "1 if a backup and the archive allow a restore to the present.", ({ recoverable }) =>
    Number(recoverable !== null),
  ),
  metric("recoverable_from_timestamp_seconds", "The earliest time that can be restored.", ({ recoverable }) =>
    seconds(recoverable?.fromMs),
  ),
  metric("recoverable_until_timestamp_seconds", "When WAL was last archived.", ({ recoverable }) =>
    seconds(recoverable?.untilMs),
  ),
  metric("running", "1 while a backup or verification is running.", ({ running }) => Number(running !== null)),
  metric("failed", "1 if the last backup did not complete.", ({ failures }) =>
    Number(failures.some(({ kind }) => kind !== "verify")),
  ),
  metric("verification_failed", "1 if the last verification did not complete.", ({ failures }) =>
    Number(failures.some(({ kind }) => kind === "verify")),
  ),
  metric("overdue", "1 if a backup or verification has missed two scheduled runs.", ({ overdue }) =>
    Number(overdue.length > 0),
  ),
];
