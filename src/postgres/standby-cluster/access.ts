/** `UpstreamAccess` for a real server. */

import { readdir } from "node:fs/promises";
import { join } from "node:path";
import { withParameters } from "../client/conninfo.js";
import type { ServerContext } from "../config/configure.js";
import { leaveArchive, upstreamArchivePrefix } from "../config/restore-command.js";
import type { Configured } from "../config/settings.js";
import { newestTimeline } from "../formats/wal-chain.js";
import { receiverConninfo } from "../replication/follow.js";
import { endAbandonedRecord } from "../wal/abandoned-record.js";
import { readHistory, stayOnTimeline } from "../wal/timeline-history.js";
import { hasSameWal } from "./compare-wal.js";
import { askRole, dropSlot, inspectServer, keepSlot, parseHistory } from "./remote.js";
import type { UpstreamAccess, WalSource } from "./types.js";

/** @param onAttached called after the server's sources of WAL have changed */
export function createUpstreamAccess(
  context: ServerContext,
  server: Configured,
  onAttached: () => void,
): UpstreamAccess {
  const { pgdata } = server;
  return {
    inspect: inspectServer,
    askRole,
    dropSlot,
    keepSlot,
    localHistory: async (wanted) => {
      const timeline = wanted ?? newestTimeline(await readdir(join(pgdata, "pg_wal")));
      return parseHistory(timeline, readHistory(pgdata, timeline));
    },
    hasSameWal: (own, source, point) => hasSameWal(pgdata, own, source, point),
    stayOn: ({ timeline, lsn }) => stayOnTimeline(pgdata, timeline, lsn),
    attach: (source) => attach(context, server, source).finally(onAttached),
  };
}

async function attach(
  { access, configurator, log }: ServerContext,
  server: Configured,
  source: WalSource,
): Promise<void> {
  const { dsn, applicationName, slotName, restoreCommand, forks } = source;
  const conninfo = dsn === null ? "" : receiverConninfo({ dsn, applicationName });
  const { versionNum, settings } = await access.status();
  await endAbandonedRecord(server.pgdata, forks);
  const target_session_attrs = versionNum >= 140_000 ? "primary" : "read-write";
  // The node's own archive holds this cluster's former history, which it may have left.
  const archive = leaveArchive(await configurator.fileSettings(), settings.configFile, log);
  await configurator.apply({
    ...archive,
    ...(restoreCommand !== null && { restore_command: upstreamArchivePrefix + restoreCommand }),
    primary_slot_name: slotName,
    primary_conninfo: source.needsPrimary ? withParameters(conninfo, { target_session_attrs }) : conninfo,
  });
}
