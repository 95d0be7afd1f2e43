/** PG_REPLICA_READMIT: a node that was removed returns as a new member, with its data. */
import { existsSync, renameSync } from "node:fs";
import { dirname } from "node:path";
import { credentialFiles } from "../../agent/process/provisioning/files.js";
import { readJournal } from "../../postgres/prepare/journal.js";
import { readSavedNode, type SavedNode } from "../../postgres/prepare/saved-node.js";
import { isHeld } from "../../postgres/prepare/state.js";
import { fsyncDirectory, removeFileDurably } from "../../storage/durable-file.js";
import { readCredentials } from "../client/credentials.js";
import { CliError } from "../errors.js";
import type { Terminal } from "../output/terminal.js";
import { askMember } from "../service/emptied.js";

/** Written by a node that saw its own removal. Its credentials may be too old to ask by the time it returns. */
export const leftMark = (pgdata: string): string => `${pgdata}.left`;

/** Takes the identity of a removed node away. Its agent then registers again, but only with a cluster of the same database. */
export async function readmitIfRemoved(pgdata: string, terminal: Terminal): Promise<void> {
  const node = readSavedNode(pgdata);
  if (node === null || !(existsSync(leftMark(pgdata)) || (await isReportedRemoved(node)))) return;
  const { name, stateDir } = node;
  // Only the state directory says that such data is unusable.
  if (readJournal(stateDir) !== null || isHeld(stateDir)) {
    const message = `node "${name}" was removed from its cluster while its data was being replaced`;
    throw new CliError("removed", message, "Start it with an empty volume.");
  }
  terminal.note(`node "${name}" was removed from its cluster; joining again as a new member`);
  // Without this file, the node asks for the present credentials.
  removeFileDurably(credentialFiles.cluster);
  if (existsSync(stateDir)) {
    // It may have diverged or unarchived WAL.
    renameSync(stateDir, `${pgdata}.removed.${Date.now()}`);
    fsyncDirectory(dirname(stateDir));
  }
  removeFileDurably(leftMark(pgdata));
}

/** The first member that has a majority decides. Without one, this node's vote may be needed, so it starts as it is. */
function isReportedRemoved(node: SavedNode): Promise<boolean> {
  const answers = node.addresses.map(async (address) => {
    const verdict = await askMember(node, address, await readCredentials(node.credentials));
    if (verdict.kind === "wait") throw new Error(verdict.why);
    return verdict.kind === "removed";
  });
  return Promise.any(answers).catch(() => false);
}
