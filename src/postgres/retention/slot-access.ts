/** Reads and writes the local server's slots and the files that they need. Uses extension/wal/slot_copies.c. */
import { readdir } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { mappingLsn } from "../../control/retention/slot-rules.js";
import type { SlotConfig } from "../../control/state/config.js";
import type { LoggedSnapshot } from "../../control/state/retention.js";
import { compareLsn } from "../../control/values/lsn.js";
import { applicationName, roleOf } from "../access/session-settings.js";
import type { AccessOptions, ServerAccess } from "../access/types.js";
import { withConnection } from "../client/connection.js";
import { formatConninfo, parseConninfo } from "../client/conninfo.js";
import { Deadline } from "../deadline.js";
import { ServerError } from "../errors.js";
import { ArchiveBacklog, type ArchiverStatistics } from "./archive-backlog.js";
import { removedCatalogRows } from "./catalog-pruning.js";
import { digestOf, readLoggedSnapshot } from "./logged-snapshot.js";
import { fetchOlderWal, walStart } from "./older-wal.js";
import type { SlotAccess, SlotListing } from "./slot-access-types.js";
import { createStandbyWal } from "./standby-wal.js";

type Listed = Omit<SlotListing, "inRecovery" | "lsn" | "timeline" | "decodesOnStandby">;

interface SlotAccessOptions extends AccessOptions {
  readonly socketDirectory: string;
  readonly port: number;
  readonly pgdata: string;
  readonly bindir: string;
}

const terminateSql =
  "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = $1 AND active";

const exitTimeoutMs = 3000;
const exitPollMs = 5;

const statisticsSql = `
SELECT archived_count::text AS archived, failed_count::text AS failed, last_archived_wal AS "lastArchived",
  last_failed_wal AS "lastFailed" FROM pg_stat_archiver`;

/** Creating a logical slot waits for all transactions that have written something. */
const createTimeoutMs = 600_000;

export function createSlotAccess(access: ServerAccess, options: SlotAccessOptions): SlotAccess {
  const { pgdata } = options;
  const { askWorker: ask, sql } = access;
  const backlog = new ArchiveBacklog(pgdata, {
    statistics: async () => (await sql.query(statisticsSql))[0] as ArchiverStatistics,
    wake: () => ask("wake-archiver"),
    now: () => performance.now(),
  });
  const drop = (name: string) => ask<void>("drop-slot", name);
  return {
    standbyWal: createStandbyWal(access, pgdata),
    list: async () => {
      const listed = await ask<Listed>("list-slots");
      const { inRecovery, replayLsn, flushLsn, timeline, versionNum } = await access.status();
      const lsn = (inRecovery ? replayLsn : flushLsn) ?? "0/0";
      return { ...listed, inRecovery, lsn, timeline, decodesOnStandby: versionNum >= 160_000 };
    },
    write: async ({ name, restartLsn, catalogXmin, logical }) => {
      const { database = 0, plugin = "", confirmedLsn, twoPhase = false, twoPhaseLsn, snapshot = "" } = logical ?? {};
      const fields = [name, restartLsn, catalogXmin, database, plugin, confirmedLsn, twoPhase, twoPhaseLsn, snapshot];
      await ask("write-slot", ...fields.map((field) => String(field ?? "0/0")));
    },
    drop,
    evict: (name) =>
      untilNoneIsLeft(async () => {
        if ((await sql.query(terminateSql, [name])).length > 0) return 1;
        try {
          await drop(name);
          return 0;
        } catch (error) {
          // object_in_use: the consumer has reconnected.
          if (error instanceof ServerError && error.sqlState === "55006") return 1;
          throw error;
        }
      }, `the process that uses replication slot "${name}"`),
    endOldReaders: () => untilNoneIsLeft(() => ask<number>("end-old-readers")),
    logSnapshot: async (snapshot) => ({
      ...(await ask<Pick<LoggedSnapshot, "startLsn" | "endLsn">>("log-snapshot", snapshot)),
      bytes: snapshot.length / 2,
      digest: digestOf(Buffer.from(snapshot, "hex")),
    }),
    readSnapshot: (position, logged) => readLoggedSnapshot(pgdata, position, logged),
    removedCatalogRows: (position, fromLsn, doneLsn) => removedCatalogRows(options, position, fromLsn, doneLsn),
    create: async (name, config) => {
      if (config.type === "logical") await createLogical(options, name, config);
      else await sql.query("SELECT pg_create_physical_replication_slot($1, true)", [name]);
    },
    mappings: async () =>
      (await readdir(join(pgdata, "pg_logical", "mappings")))
        .sort()
        .flatMap((name) => {
          const lsn = mappingLsn(name);
          return lsn === null ? [] : [{ name, lsn }];
        })
        .sort((a, b) => compareLsn(a.lsn, b.lsn)),
    walStart: (position, fromLsn) => walStart(pgdata, position, fromLsn),
    fetchWal: (position, fromLsn, dsn, isWanted) => fetchOlderWal(pgdata, position, fromLsn, dsn, isWanted),
    holdArchive: (position, record, ownTimeline) => backlog.hold(position, record, ownTimeline),
    lastBackupAtMs: () => backlog.lastBackupAtMs(),
    archive: (position, record, ownTimeline) => backlog.advance(position, record, ownTimeline),
  };
}

async function untilNoneIsLeft(
  terminate: () => Promise<number>,
  who = "a session that could damage the copied replication slots",
): Promise<void> {
  const deadline = new Deadline(exitTimeoutMs);
  while ((await terminate()) > 0) {
    if (deadline.passed) throw new ServerError("SERVER_DEADLINE", `${who} has not exited`);
    await sleep(exitPollMs);
  }
}

/** Needs a login, because the SQL worker is bound to one database and must stay free. */
async function createLogical(
  { socketDirectory, port, dsn }: SlotAccessOptions,
  name: string,
  { database, plugin }: Extract<SlotConfig, { type: "logical" }>,
): Promise<void> {
  const credentials = [...parseConninfo(dsn())].filter(([key]) => key === "password" || key === "passfile");
  const place = { host: socketDirectory, port: String(port), user: roleOf(dsn()), dbname: database };
  const local = formatConninfo(new Map([...Object.entries(place), ...credentials]));
  await withConnection(local, { application_name: applicationName, query_timeout: createTimeoutMs }, async (client) => {
    await client.query("SET lock_timeout = 0");
    await client.query("SELECT pg_create_logical_replication_slot($1, $2)", [name, plugin]);
  });
}
