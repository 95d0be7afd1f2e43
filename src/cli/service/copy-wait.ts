/** Keeps a node that may be a copy from starting, since its rejoin, server, hooks and archiver would all reach the original. */
import { setTimeout as sleep } from "node:timers/promises";
import { findCopy, type LocatedNode } from "../../agent/adapters/location.js";
import { readStartSettings } from "../../postgres/config/start-settings.js";
import { CliError, exitCodes } from "../errors.js";
import { parsePeers } from "../node/peers.js";
import type { Terminal } from "../output/terminal.js";

interface NodePaths {
  readonly pgdata: string;
  readonly stateDir: string;
  readonly configFile: string;
}

const retryMs = 250;
/** The service manager then tries again. Without a limit, the machine's boot would never finish. */
const waitLimitMs = 30_000;

/** The wait ends by itself if the node's address appears, or an operator confirms the move. @throws CliError */
export async function waitWhileCopy(paths: NodePaths, terminal: Terminal): Promise<void> {
  for (let waitedMs = 0; ; waitedMs += retryMs) {
    // The agent reports a configuration that cannot be read, and repeats this check.
    const copy = await readLocatedNode(paths)
      .then(findCopy)
      .catch(() => null);
    if (copy === null) return;
    if (waitedMs >= waitLimitMs) throw new CliError("copied", copy.problem, copy.fix, exitCodes.failed);
    if (waitedMs === 0) terminal.note(`warning: ${copy.problem}; contacting nobody\nhint: ${copy.fix}`);
    await sleep(retryMs);
  }
}

async function readLocatedNode(paths: NodePaths): Promise<LocatedNode> {
  const { values } = await readStartSettings(paths);
  const own = (name: string) => values.get(`pg_replica.${name}`) ?? "";
  return { ...paths, nodeId: own("node_id"), peers: parsePeers(own("peers")), advertiseDsn: own("advertise_dsn") };
}
