/** Recognizes a member's data directory that an operator has emptied, and requests the re-clone that refills it. */

import { randomBytes } from "node:crypto";
import { chmodSync, existsSync, mkdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { compareTokens, parseToken } from "../../control/values/token.js";
import type { RejoinIntent } from "../../lifecycle/order.js";
import { withoutRejoin } from "../../lifecycle/record.js";
import * as storage from "../../storage/index.js";
import { readLifecycle, updateLifecycle } from "../../storage/lifecycle-file.js";
import { retiredDirectory, swapFile } from "../directory/places.js";
import { mountPointOf, stagingPlace } from "../volumes/mounts.js";
import { PrepareError } from "./errors.js";
import { restoreNodeFiles } from "./node-files.js";
import type { SavedNode } from "./saved-node.js";
import { isHalfClone, removeRejoinFiles } from "./state.js";

/**
 * How long to wait for the state directory's lock. An earlier agent exits within seconds once its data directory is
 * gone.
 */
const lockWaitMs = 10_000;

/** Signs of a database, or of one that `setup` is creating. */
const signsOfData = ["PG_VERSION", "base", "global", "setup.unfinished", "setup.finished"];

export function isEmptied({ pgdata, stateDir }: SavedNode): boolean {
  if (signsOfData.some((name) => existsSync(join(pgdata, name))) || existsSync(swapFile(pgdata))) return false;
  if (isHalfClone(pgdata)) return false;
  if (readLifecycle(stateDir).journal === undefined) return true;
  // With a journal, the directory counts as emptied only if the configuration and staged data are gone too. A rejoin or
  // swap also removes the data, but keeps those. The journal itself survives in a separate state directory.
  return ![join(pgdata, "postgresql.auto.conf"), join(stagingPlace(pgdata), "staging"), retiredDirectory(pgdata)].some(
    existsSync,
  );
}

/** Refuses if a volume is no longer mounted, because it would look like an emptied directory. @throws PrepareError */
export async function requireMounts({ mounts }: SavedNode): Promise<void> {
  for (const [directory, expected] of Object.entries(mounts)) {
    const found = await mountPointOf(directory);
    // Accept a deeper mount point, which is a new volume for this directory.
    if (found === expected || found.startsWith(expected === "/" ? expected : `${expected}/`)) continue;
    const message = `no volume is mounted on "${expected}", which held "${directory}"`;
    throw new PrepareError("PREPARE_NOT_MOUNTED", message);
  }
}

export function createDataDirectory(pgdata: string): void {
  mkdirSync(pgdata, { recursive: true, mode: 0o700 });
  // Correct the mode, because a directory created with mkdir usually has one that PostgreSQL refuses.
  if ((statSync(pgdata).mode & 0o027) !== 0) chmodSync(pgdata, 0o700);
}

/**
 * Leaves the node's configuration and a request for a re-clone. A state directory that has survived keeps its identity,
 * because it still has every vote. Otherwise the node registers as a new member, and can never create a cluster.
 * @throws PrepareError, StorageError
 */
export async function requestReclone(node: SavedNode, intent: RejoinIntent): Promise<void> {
  const { pgdata, stateDir, name: nodeName, clusterId } = node;
  const identity = { nodeName, clusterId, systemIdentifier: intent.systemIdentifier };
  createDataDirectory(pgdata);
  await storage.refuseCopy(stateDir);
  const lock = await storage.lockStateDir(stateDir, lockWaitMs);
  try {
    const meta = await storage.readMeta(stateDir);
    const incarnation = randomBytes(8).toString("hex");
    if (meta === null) await storage.formatStateDir(stateDir, { format: 1, ...identity, incarnation, raftId: 0 });
    else {
      storage.checkMeta(meta, { nodeName, clusterId });
      // Update the system identifier, because the cluster may have been upgraded since.
      await storage.writeMeta(stateDir, { ...meta, systemIdentifier: intent.systemIdentifier });
    }
    const state = await storage.readNodeState(stateDir);
    const isNewer = (token: string) => compareTokens(parseToken(token), parseToken(intent.token)) > 0;
    if ([state.pledge, state.pointedAt, state.promotedUnder, state.rejoin].some(isNewer)) {
      throw new PrepareError("PREPARE_SOURCE_NOT_READY", `node "${intent.source.node}" is no longer the primary`);
    }
    // The node no longer vouches for WAL that it has confirmed, until it has replayed the marker.
    await storage.writeNodeState(stateDir, { ...state, rejoin: intent.token });
    await updateLifecycle(stateDir, withoutRejoin);
    removeRejoinFiles(stateDir);
    restoreNodeFiles(pgdata, node.files);
    await updateLifecycle(stateDir, (record) => ({ ...record, layout: node.layout, order: intent }));
  } finally {
    await lock.release();
  }
}
