/** Checks that a clone of a server fits on the volumes that would receive it. */
import { existsSync, lstatSync, statfsSync, statSync } from "node:fs";
import { dirname, join } from "node:path";
import type pg from "pg";
import { describeError } from "../../control/errors.js";
import { availableBytes } from "../../storage/free-space.js";
import { entriesSync } from "../../storage/walk.js";
import { oneRow, withConnection } from "../client/connection.js";
import type { Deadline } from "../deadline.js";
import { isStray } from "../directory/strays.js";
import { storesFullSize } from "../volumes/file-systems.js";
import { versionDirectorySql } from "./source-files.js";

export class NoRoomError extends Error {
  override readonly name = "NoRoomError";
  readonly code = "CLONE_NO_ROOM";
}

export interface Destination {
  readonly pgdata: string;
  readonly walDirectory?: string | null;
  /** Directories by OID. Any other tablespace gets the path that it has on the source. */
  readonly tablespaces?: Readonly<Record<string, string>>;
  /** Leaves out those other tablespaces, whose place has not been chosen yet. */
  readonly skipsOtherTablespaces?: boolean;
  /** The WAL that the clone needs because it starts from an older backup. */
  readonly walBytes?: number | undefined;
}

export interface Shortage {
  /** Names each volume that is too small, and says what to do. */
  readonly message: string;
  /** False if the clone may fit after all, because the file system may compress it or its size was overestimated. */
  readonly isCertain: boolean;
}

interface Need {
  readonly path: string;
  readonly bytes: number;
}

/** With less than this to spare on a volume, for WAL and growth, the clone is measured more closely. */
const reserveBytes = 2 ** 30;
const growthFactor = 1.2;
/** A base backup has at least one segment, and streaming begins the next. */
const leastSegments = 2;
/** The source looks at every file, and there can be millions. */
const measureTimeoutMs = 600_000;

/** Fast, but includes unlogged and temporary relations, which a base backup leaves out. */
const roughSizesSql = "SELECT oid::text AS oid, pg_tablespace_size(oid)::text AS bytes FROM pg_tablespace";

/** 1663 and 1664 are pg_default and pg_global. The files of temporary relations begin with "t". */
const clonedSizesSql = `
WITH roots AS (
  SELECT oid, CASE oid WHEN 1663 THEN 'base' ELSE 'pg_tblspc/' || oid || '/' || ${versionDirectorySql} END AS path
    FROM pg_tablespace WHERE oid <> 1664
), directories AS MATERIALIZED (
  SELECT oid, path || '/' || name AS path FROM roots, pg_ls_dir(path, true, false) AS name WHERE name ~ '^[0-9]+$'
  UNION ALL
  SELECT 1664::oid, unnest('{global,pg_xact,pg_commit_ts,pg_multixact/members,pg_multixact/offsets}'::text[])
), files AS MATERIALIZED (
  SELECT oid, path || '/' || name AS file,
         bool_or(name ~ '_init$') OVER (PARTITION BY path, substring(name FROM '^[0-9A-F]+')) AS is_unlogged
    FROM directories, pg_ls_dir(path, true, false) AS name WHERE name ~ '^[0-9A-F]'
)
SELECT oid::text AS oid, coalesce(sum((pg_stat_file(file, true)).size), 0)::text AS bytes
  FROM files WHERE NOT is_unlogged GROUP BY oid`;

export class Room {
  private constructor(
    /** Empty if the source could not be measured. */
    private readonly needs: readonly Need[],
    /** True if the clone fits with plenty to spare even if nothing is deleted. */
    readonly isAmple: boolean,
    /** True if the needs include files that would not be copied. */
    private readonly isRough = false,
  ) {}

  /** @throws the error of the connection or the query */
  static measure(sourceDsn: string, destination: Destination, timeoutMs = measureTimeoutMs): Promise<Room> {
    const options = {
      application_name: "pg_replica prepare",
      query_timeout: timeoutMs,
      connectionTimeoutMillis: Math.min(timeoutMs, 10_000),
    };
    return withConnection(sourceDsn, options, async (client) => {
      const read = (sql: string) => readNeeds(client, sql, destination);
      const rough = await read(roughSizesSql).catch(() => null);
      const isAmple = (needs: readonly Need[]) =>
        volumesOf(needs).every(({ bytes, freeBytes }) => freeBytes >= bytes * growthFactor + reserveBytes);
      if (rough !== null && isAmple(rough)) return new Room(rough, true, true);
      const needs = await read(clonedSizesSql).catch((error: unknown) => rough ?? Promise.reject(error));
      return new Room(needs, isAmple(needs), needs === rough);
    });
  }

  /** Stands in for a source that could not be measured, and never finds a shortage. */
  static unknown(cause: unknown, warn: (text: string) => void): Room {
    warn(`could not check that the clone will fit: ${describeError(cause)}`);
    return new Room([], false);
  }

  /**
   * @param replaced directories that are deleted before the clone is made
   * @throws Error if they have not been read by the deadline
   */
  findShortage(replaced: readonly string[], deadline?: Deadline): Shortage | null {
    let volumes = volumesOf(this.needs).filter(({ bytes, freeBytes }) => bytes > freeBytes);
    if (volumes.length === 0) return null;
    const released = new Map<number, number>();
    for (const path of new Set(replaced)) addSizes(path, released, deadline);
    volumes = volumes
      .map((volume) => ({ ...volume, freeBytes: volume.freeBytes + (released.get(volume.device) ?? 0) }))
      .filter(({ bytes, freeBytes }) => bytes > freeBytes);
    if (volumes.length === 0) return null;
    const megabytes = (bytes: number, round: (value: number) => number) => `${round(bytes / 2 ** 20)} MB`;
    const details = volumes.map(
      ({ path, bytes, freeBytes }) =>
        `at least ${megabytes(bytes, Math.ceil)} on the volume of "${path}", which has room for ${megabytes(freeBytes, Math.floor)}`,
    );
    return {
      message: `the clone needs ${details.join(", and ")}; enlarge the volume or free space on it`,
      isCertain: !this.isRough && volumes.some(({ type }) => storesFullSize(type)),
    };
  }
}

async function readNeeds(client: pg.Client, sizesSql: string, destination: Destination): Promise<Need[]> {
  const { pgdata, walDirectory, tablespaces = {}, skipsOtherTablespaces, walBytes = 0 } = destination;
  const sql = `SELECT oid, bytes, pg_tablespace_location(oid::oid) AS location FROM (${sizesSql}) AS sizes`;
  const { rows } = await client.query<{ oid: string; bytes: string | null; location: string }>(sql);
  const segment = await oneRow<{ bytes: string }>(
    client,
    "SELECT setting AS bytes FROM pg_settings WHERE name = 'wal_segment_size'",
  );
  return [
    // The locations of the built-in and in-place tablespaces are empty or relative.
    ...rows.flatMap(({ oid, bytes, location }) => {
      const path = tablespaces[oid] ?? (location.startsWith("/") ? null : pgdata);
      return path === null && skipsOtherTablespaces ? [] : [{ path: path ?? location, bytes: Number(bytes) }];
    }),
    { path: walDirectory ?? pgdata, bytes: walBytes + leastSegments * Number(segment.bytes) },
  ];
}

interface Volume extends Need {
  readonly device: number;
  readonly type: number;
  readonly freeBytes: number;
}

/** Adds up the needs of the directories that share a file system. A missing directory would be created on its parent's. */
function volumesOf(needs: readonly Need[]): Volume[] {
  const volumes = new Map<number, Volume>();
  for (const { path, bytes } of needs) {
    let existing = path;
    while (!existsSync(existing)) existing = dirname(existing);
    const [{ dev: device }, stats] = [statSync(existing), statfsSync(existing)];
    const known = volumes.get(device) ?? { path, bytes: 0, device, type: stats.type, freeBytes: availableBytes(stats) };
    volumes.set(device, { ...known, bytes: known.bytes + bytes });
  }
  return [...volumes.values()];
}

/** Counts apparent sizes, so that a compressed old copy is credited with what a new one is charged. Follows no link. */
export function addSizes(directory: string, bytesByDevice: Map<number, number>, deadline: Deadline | undefined): void {
  const stat = lstatSync(directory, { throwIfNoEntry: false });
  if (stat?.isDirectory() !== true) return;
  for (const { name } of entriesSync(directory)) {
    if (deadline?.passed === true) throw new Error(`timed out while reading "${directory}"`);
    const path = join(directory, name);
    const entry = lstatSync(path, { throwIfNoEntry: false });
    if (entry === undefined || isStray(name, entry)) continue;
    if (entry.isDirectory()) addSizes(path, bytesByDevice, deadline);
    else bytesByDevice.set(stat.dev, (bytesByDevice.get(stat.dev) ?? 0) + entry.size);
  }
}
