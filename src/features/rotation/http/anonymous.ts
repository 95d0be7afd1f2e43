/** The record of the credentials for a reader who has not authenticated. The findings need it. */

import { each, fields, hidden, shown } from "../../../http/allow-list.js";
import type { CredentialRecord, RemovedNode } from "../state/record.js";

export const anonymousCredentials = fields<CredentialRecord>({
  removed: each<RemovedNode>({ id: shown, name: shown, holds: shown }),
  unfinished: shown,
  leftOut: shown,
  freshFrom: shown,
  rotatedRoles: hidden,
});
