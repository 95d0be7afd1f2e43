/** The parts of `prepare` that fit a node to its machine and its version. None may prevent a start, for example on a full disk. */
import { join } from "node:path";
import { refreshListing, relistAdopted } from "../../postgres/config/debian-listing.js";
import { resize } from "../../postgres/config/memory-sizing.js";
import { dataMajor } from "../../postgres/formats/versions.js";
import { isServerRunning } from "../../postgres/server/postmaster.js";
import { describeError } from "../errors.js";
import type { Terminal } from "../output/terminal.js";

const pathsOf = (pgdata: string, configFile = join(pgdata, "postgresql.conf")) => ({ pgdata, configFile });

/** Call before anything starts the server, even for crash recovery. */
export async function fitMemory(pgdata: string, configFile: string | undefined, terminal: Terminal): Promise<void> {
  try {
    const changed = isServerRunning(pgdata) ? [] : await resize(pathsOf(pgdata, configFile));
    if (changed.length > 0) terminal.note(`sized for the available memory: ${changed.join(", ")}`);
  } catch (error) {
    terminal.note(`warning: could not size the memory settings: ${describeError(error)}`);
  }
}

/** Call when the data directory has the version that will start. */
export async function fitListing(pgdata: string, configFile: string | undefined, terminal: Terminal): Promise<void> {
  try {
    const major = dataMajor(pgdata);
    if (major !== null) await refreshListing(pathsOf(pgdata, configFile), major);
  } catch (error) {
    terminal.note(`warning: could not update this node's entry in /etc/postgresql: ${describeError(error)}`);
  }
}

/** Call last before a start, and only if the launcher will look for `activeConfigFile`. */
export async function fitAdopted(
  pgdata: string,
  configFile: string | undefined,
  note: Terminal["note"],
): Promise<void> {
  try {
    if (configFile === undefined || isServerRunning(pgdata)) return;
    const major = dataMajor(pgdata);
    const renamed = major === null ? null : await relistAdopted({ pgdata, configFile }, major);
    if (renamed !== null)
      note(`renamed "${configFile}" to "${renamed}", so that purging the old version leaves this node alone`);
  } catch (error) {
    note(`warning: could not list this node under its new version in /etc/postgresql: ${describeError(error)}`);
  }
}
