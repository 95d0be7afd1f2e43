/** Backups for a reader who has not authenticated. Whatever pgBackRest has said can name the repository. */

import type { NodeView } from "../../../control/view/node-view.js";
import { canceledBy, wasCanceled } from "../state/record.js";

const details = 'see "pg_replica doctor"';

export function anonymousBackups({ backups }: NodeView): Partial<NodeView> {
  if (backups === undefined) return {};
  const { lastBackup, lastVerification, failures } = backups;
  return {
    backups: {
      ...backups,
      location: "",
      stanza: "",
      lastBackup: lastBackup?.warnings ? { ...lastBackup, warnings: [details] } : lastBackup,
      lastVerification: lastVerification && { ...lastVerification, text: "" },
      failures: failures.map((failure) => ({
        ...failure,
        message: wasCanceled(failure.message) ? `${canceledBy}an operator` : details,
      })),
      ended: [],
    },
  };
}
