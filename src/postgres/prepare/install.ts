/** The phase `move-in`, with which every replacement of a node's data ends. */

import { join } from "node:path";
import { removeFileSync, replaceFileDurably } from "../../storage/durable-file.js";
import { clearPrimaryConninfo } from "../config/settings.js";
import { moveIn, type Step } from "../directory/entries.js";

/** Makes the complete data directory in `from` this node's, as a standby without an upstream. Can be repeated after a kill. */
export function installData(pgdata: string, from: string, names: readonly string[], step: Step): void {
  // The extension creates this file too, but a start without the extension must not produce a second primary.
  replaceFileDurably(join(pgdata, "standby.signal"), "");
  removeFileSync(join(pgdata, "recovery.signal"));
  step("standby-signal");
  removeFileSync(join(from, "postmaster.pid"));
  clearPrimaryConninfo(pgdata);
  moveIn(from, pgdata, names, (name) => step(`move-in:${name}`));
}
