/** What `prepare` does after a major upgrade. */

import { join } from "node:path";
import type { Terminal } from "../../../cli/output/terminal.js";
import { describeError } from "../../../control/errors.js";
import { forgetCommittedUpgrade } from "../tasks/journal.js";
import { keepOriginLimit } from "../tasks/origins.js";

export async function finishUpgrade(pgdata: string, configFile: string | undefined, terminal: Terminal): Promise<void> {
  await forgetCommittedUpgrade(pgdata);
  try {
    for (const added of await keepOriginLimit({ pgdata, configFile: configFile ?? join(pgdata, "postgresql.conf") }))
      terminal.note(`set ${added} for the replication origins from before the upgrade`);
  } catch (error) {
    terminal.note(`warning: could not check the limit on replication origins: ${describeError(error)}`);
  }
}
