/** The parts of a re-clone that are specific to a standby or the clone command as its source. */

import { mkdirSync, readdirSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { describeError } from "../../control/errors.js";
import type { CloneStandby } from "../../control/server/clone-source.js";
import { parseLsn } from "../../control/values/lsn.js";
import type { RejoinIntent } from "../../lifecycle/order.js";
import type { Layout } from "../../lifecycle/record.js";
import { removeTreeSync } from "../../storage/deletion.js";
import { readFileIfThere } from "../../storage/durable-file.js";
import { withConnection } from "../client/connection.js";
import { readControlFile } from "../formats/control-file.js";
import { isSegmentName, segmentNames, segmentOf, startOfBackupLabel } from "../formats/wal-chain.js";
import { syncDataDirectory } from "../server/tools.js";
import { writeHistories } from "../wal/timeline-history.js";
import { cloneByCommand } from "./clone-command.js";
import type { Rejoin } from "./rejoin.js";
import { findGap } from "./rewind-wal.js";
import { readSourceWal, readTablespaces, type Source } from "./source.js";
import { incoming } from "./spaces.js";
import { fetchWal } from "./wal-fetch.js";

export type Standby = Source & CloneStandby;

const standbySql = `
SELECT pg_last_wal_replay_lsn()::text AS lsn FROM pg_control_system(), pg_replica.token, pg_stat_wal_receiver
WHERE system_identifier::text = $1 AND term || '.' || index = $2 AND status = 'streaming'`;

/** Returns the standbys that stream from this primary and have replayed its marker. */
export async function findStandbys(rejoin: Rejoin, intent: RejoinIntent, primary: Source): Promise<Standby[]> {
  if (primary.superseded !== null || intent.inStandbyCluster) return [];
  const options = { application_name: "pg_replica prepare", query_timeout: 5000, connectionTimeoutMillis: 5000 };
  const answers = (intent.candidates ?? []).map(({ node, dsn }) =>
    withConnection(dsn, options, async (client) => {
      const [row] = (await client.query<{ lsn: string }>(standbySql, [intent.systemIdentifier, intent.token])).rows;
      if (row === undefined) throw new Error("it is not streaming from the primary");
      const tablespaces = await readTablespaces(client);
      if ([...tablespaces.keys()].some((oid) => !primary.tablespaces.has(oid))) {
        throw new Error("it has a tablespace that the primary has dropped");
      }
      return [{ ...primary, node, dsn, tablespaces, replayLsn: row.lsn }];
    }).catch((error: unknown) => {
      rejoin.info(`cannot clone node "${node}": ${describeError(error)}`);
      return [];
    }),
  );
  return (await Promise.all(answers)).flat();
}

export async function restoreBackup(
  rejoin: Rejoin,
  intent: RejoinIntent,
  primary: Source,
  layout: Layout,
  text: string,
): Promise<void> {
  const { stagingNew: target, tool } = rejoin;
  const { node = "", clusterId = "", systemIdentifier } = intent;
  rejoin.info("running pg_replica.clone_command");
  await cloneByCommand({
    ...tool,
    target,
    command: { text, source: primary, node, clusterId, systemIdentifier, major: intent.major ?? layout.major },
    log: (message) => rejoin.info(message),
    // Segments in a backup can be incomplete, and replay would stop there. They come from the archive or the primary instead.
    beforeCheck: () => {
      const path = join(target, "pg_wal");
      const directory = layout.walDirectory === null ? path : incoming(rejoin.pgdata, layout.walDirectory);
      removeTreeSync(path, "own");
      mkdirSync(directory, { recursive: true, mode: 0o700 });
      if (directory !== path) symlinkSync(directory, path);
    },
  });
  const label = readFileIfThere(join(target, "backup_label")) ?? "";
  await catchUp(rejoin, intent, primary, startOfBackupLabel(label) ?? parseLsn(readControlFile(target).redoLsn));
}

/** The last segment in a standby's backup is incomplete, so it is fetched again. */
export async function completeStandbyBackup(rejoin: Rejoin, intent: RejoinIntent, primary: Source): Promise<void> {
  const control = readControlFile(rejoin.stagingNew);
  const size = BigInt(control.walSegmentBytes);
  const last = readdirSync(join(rejoin.stagingNew, "pg_wal")).filter(isSegmentName).sort().at(-1);
  const startLsn = last === undefined ? parseLsn(control.redoLsn) : segmentOf(last, size) * size;
  await catchUp(rejoin, intent, primary, startLsn);
  const gap = findGap(primary, await readSourceWal(primary), control, startLsn);
  if (gap !== null) throw new Error(gap);
}

/**
 * Adds the primary's WAL up to its current position. The node's position counts in an election as soon as its data has the
 * marker, so the clone must include every commit that the node confirmed before. Makes all of it durable.
 */
export async function catchUp(rejoin: Rejoin, intent: RejoinIntent, primary: Source, startLsn: bigint): Promise<void> {
  const directory = join(rejoin.stagingNew, "pg_wal");
  const { timeline } = primary;
  const { history, currentLsn } = await readSourceWal(primary);
  const segmentBytes = readControlFile(rejoin.stagingNew).walSegmentBytes;
  const endLsn = currentLsn - 1n;
  const names = segmentNames({ startLsn, endLsn, timeline, history, segmentBytes });
  const onProgress = rejoin.progress("WAL transfer");
  const missing = await fetchWal({ dsn: primary.dsn, directory, names, segmentBytes, endLsn, onProgress });
  if (missing !== null) throw new Error(`node "${primary.node}" has removed WAL segment ${missing}`);
  await syncDataDirectory(rejoin.tool, rejoin.stagingNew);
  if ((await rejoin.findSource(intent)).timeline !== timeline) throw new Error("the primary changed during the clone");
  await writeHistories(rejoin.stagingNew, timeline, history);
}
