/** PG_REPLICA_READMIT: a node that was removed returns as a new member, with its data. */
import { readJournal } from "../../postgres/prepare/journal.js";
import { readSavedNode, type SavedNode } from "../../postgres/prepare/saved-node.js";
import { isHeld } from "../../postgres/prepare/state.js";
import { lockStateDir, readMeta } from "../../storage/index.js";
import { isNotedAsRemoved, setMemberAside } from "../../storage/removal.js";
import { readCredentials } from "../client/credentials.js";
import { CliError } from "../errors.js";
import type { Terminal } from "../output/terminal.js";
import { askMember } from "../service/emptied.js";
import { enroll } from "./credentials.js";
import type { Container } from "./environment.js";
import { findCluster } from "./find-cluster.js";

/** Takes the identity of a removed node away. Its agent then registers again, but only with a cluster of the same database. */
export async function readmitIfRemoved(container: Container, terminal: Terminal): Promise<void> {
  const node = readSavedNode(container.plan.pgdata);
  if (node === null || !(isNotedAsRemoved(node.stateDir) || (await isReportedRemoved(node)))) return;
  const { name, stateDir } = node;
  const meta = await readMeta(stateDir);
  if (meta === null) return;
  // Only the state directory says that such data is unusable.
  if (readJournal(stateDir) !== null || isHeld(stateDir)) {
    const message = `node "${name}" was removed from its cluster while its data was being replaced`;
    throw new CliError("removed", message, "Start it with an empty volume.");
  }
  terminal.note(`node "${name}" was removed from its cluster; joining again as a new member`);
  // The credentials may have been replaced since. A token also proves that the cluster does not need the old vote.
  const token = await findCluster(container, true, terminal);
  if (token !== null) await enroll(container, token);
  const lock = await lockStateDir(stateDir, 0);
  try {
    setMemberAside(stateDir, meta.incarnation);
  } finally {
    await lock.release();
  }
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
