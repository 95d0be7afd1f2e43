/**
 * The parameters that a standby must not have lower than pg_control records. The extension raises them at a standby start.
 * A running standby that replays an increase pauses until it is restarted, or exits on PostgreSQL 13.
 */

import { readControlFile, recordedLimits, type StandbyLimits } from "../formats/control-file.js";
import { type Configured, readSetting } from "./settings.js";

export interface Limit {
  readonly name: keyof StandbyLimits;
  readonly configured: number;
  /** The value in pg_control, which is the minimum that this server runs with. */
  readonly recorded: number;
}

/**
 * Returns the limits whose configured values are too low to take effect in this stopped server.
 * @param among the settings that may have changed since the limits were recorded; reading each costs a process
 * @throws ToolError
 */
export async function lowLimits(options: Configured, among?: readonly string[]): Promise<Limit[]> {
  const limits = entries(readControlFile(options.pgdata).limits)
    .filter(([name]) => among?.includes(name) !== false)
    .map(async ([name, recorded]) => ({ name, configured: Number(await readSetting({ ...options, name })), recorded }));
  return (await Promise.all(limits)).filter(({ configured, recorded }) => configured < recorded);
}

/** The same for a running standby that has replayed a change of these settings. */
export function lowerThanRecorded(inForce: StandbyLimits, pgdata: string): string[] {
  const recorded = recordedLimits(pgdata);
  if (recorded === null) return [];
  return entries(recorded)
    .flatMap(([name, least]) => (inForce[name] < least ? [name] : []))
    .sort();
}

function entries(limits: StandbyLimits): Array<[keyof StandbyLimits, number]> {
  return Object.entries(limits) as Array<[keyof StandbyLimits, number]>;
}
