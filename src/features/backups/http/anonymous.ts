/** Backups for a reader who has not authenticated. Whatever pgBackRest has said can name the repository. */

import { each, type Field, fields, hidden, type Item, shown } from "../../../http/allow-list.js";
import { canceledBy, wasCanceled } from "../state/record.js";
import type { BackupsView } from "../state/view-types.js";

export const anonymousBackups = fields<BackupsView>({
  location: () => "",
  stanza: () => "",
  lastBackup: fields<Field<BackupsView, "lastBackup">>({
    atMs: shown,
    kind: shown,
    label: shown,
    bytes: shown,
    warnings: hidden,
  }),
  lastVerification: fields<Field<BackupsView, "lastVerification">>({
    atMs: shown,
    node: shown,
    label: shown,
    text: () => "",
  }),
  recoverable: fields<Field<BackupsView, "recoverable">>({ fromMs: shown, untilMs: shown }),
  awaitsFirst: shown,
  running: fields<Field<BackupsView, "running">>({
    id: shown,
    kind: shown,
    node: shown,
    sinceMs: shown,
    percent: shown,
  }),
  failures: each<Item<BackupsView, "failures">>({
    kind: shown,
    atMs: shown,
    message: (message) => (wasCanceled(message) ? `${canceledBy}an operator` : 'see "pg_replica doctor"'),
  }),
  overdue: shown,
  jobs: shown,
  ended: () => [],
});
