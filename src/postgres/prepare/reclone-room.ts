/** The space that a re-clone gains by replacing a node's data. */
import { join } from "node:path";
import type { Layout } from "../../lifecycle/record.js";
import { Deadline } from "../deadline.js";
import { ownEntries } from "../directory/entries.js";
import { surveyLayout } from "../directory/layout.js";
import { dataMajor } from "../formats/versions.js";
import { expiringCopies } from "../wal/diverged-wal.js";
import { Room } from "./room.js";
import { dataDirectoriesOf } from "./spaces.js";

export interface NodeDirectories {
  readonly pgdata: string;
  readonly stateDir: string;
}

/** Time allowed for measuring the space. It is short because an operator's command may be waiting for the answer. */
const askTimeoutMs = 3000;

export function replacedByReclone({ pgdata, stateDir }: NodeDirectories, layout: Layout): string[] {
  return [
    ...ownEntries.map((name) => join(pgdata, name)),
    ...(layout.walDirectory === null ? [] : [layout.walDirectory]),
    ...dataDirectoriesOf(layout),
    ...expiringCopies(stateDir),
  ];
}

/**
 * Returns the shortage for which `prepare` would refuse a re-clone, so that the server is not stopped in vain. Returns null
 * in case of doubt, because `prepare` checks again.
 */
export async function whyNoRoom(sourceDsn: string, node: NodeDirectories): Promise<string | null> {
  const deadline = new Deadline(askTimeoutMs);
  try {
    const major = dataMajor(node.pgdata);
    if (major === null) return null;
    const layout = surveyLayout(node.pgdata, major);
    const destination = { ...layout, pgdata: node.pgdata, skipsOtherTablespaces: true };
    const room = await Room.measure(sourceDsn, destination, askTimeoutMs);
    return room.findShortage(replacedByReclone(node, layout), deadline)?.message ?? null;
  } catch {
    return null;
  }
}
