/** The first step of a container with an existing volume, which may be a snapshot of a node that still runs elsewhere. */

import { existsSync, mkdirSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { credentialFiles } from "../../agent/adapters/provisioning/files.js";
import { installJoinSecret } from "../../agent/adapters/provisioning/join-secret.js";
import { splitAddress } from "../../control/diagnosis/view.js";
import { parseSettings } from "../../postgres/formats/config-file.js";
import { readSavedNode } from "../../postgres/prepare/saved-node.js";
import { removeTreeSync } from "../../storage/deletion.js";
import { markDurably, readFileIfThere, removeFileDurably } from "../../storage/durable-file.js";
import { detachingFile } from "../../storage/location.js";
import { CliError } from "../errors.js";
import { findNodeBindir } from "../node/bindir.js";
import { deleteState } from "../node/delete-state.js";
import { parsePeers } from "../node/peers.js";
import type { Terminal } from "../output/terminal.js";
import { waitWhileCopy } from "../service/copy-wait.js";
import { createClusterFromCopy } from "../setup/cluster-from-copy.js";
import { keptByCopy } from "../setup/detach-copy.js";
import { parseEnvironment } from "../setup/layout.js";
import { readLocalNode } from "../setup/local-node.js";
import { recordedPeers } from "./creation-variables.js";
import { witnessVariablesFile } from "./defaults.js";
import type { Container } from "./environment.js";
import { findCluster } from "./find-cluster.js";
import { describeArrival, isFromOtherCluster, judgeArrival, readIdentity } from "./kubernetes-origin.js";
import { discardUnfinished, unfinishedMark } from "./new-database.js";
import { includeArguments } from "./server-arguments.js";
import { describeUnknown, judgeVolume, type Origin } from "./volume-origin.js";

const reminderMs = 300_000;

/**
 * Handles a volume that may be a copy. Afterwards it holds the same member, the first node of a new cluster, or no
 * node.
 */
export async function settleDataVolume(container: Container, terminal: Terminal): Promise<void> {
  const { pgdata } = container.plan;
  const origin = readOrigin(pgdata);
  if (origin === null) return;
  const node = await readLocalNode(pgdata);
  if (!existsSync(detachingFile(node.stateDir)) && !(await isCopy(origin, container, terminal))) {
    // Check for a cloned machine too, because its variables are the same as the original's.
    if (origin.host === container.plan.address) await waitWhileCopy(node, terminal);
  } else if (container.isFirst) {
    terminal.note(`creating a new cluster from this copy of node "${origin.nodeId}"`);
    // Clear the join secret. The next step installs it again, for the new credentials.
    await installJoinSecret(null, "given");
    await createClusterFromCopy(node, { ...container.plan, bindir: findNodeBindir(pgdata, undefined) }, terminal);
    includeArguments(pgdata);
  } else {
    // Wait for the new cluster before deleting anything. Until it runs, this copy may be the only usable one.
    await findCluster(container, true, terminal);
    terminal.note(`replacing this copy of node "${origin.nodeId}" with a clone of the new cluster`);
    forgetCredentials();
    deleteState(node, keptByCopy, "replicated");
    mkdirSync(pgdata, { recursive: true, mode: 0o700 });
    markDurably(unfinishedMark(pgdata));
    discardUnfinished(pgdata, { ...terminal, note: () => undefined }, "replicated");
  }
}

export async function settleWitnessVolume(container: Container, terminal: Terminal): Promise<void> {
  const stored = parseEnvironment(readFileIfThere(witnessVariablesFile) ?? "");
  const origin = originOf(stored.PG_REPLICA_NODE_ID, stored.PG_REPLICA_PEERS);
  if (origin === null || !(await isCopy(origin, container, terminal))) return;
  terminal.note(`discarding this copy of witness "${origin.nodeId}" to join the new cluster`);
  removeTreeSync(container.plan.pgdata, "replicated");
  forgetCredentials();
  removeFileDurably(witnessVariablesFile);
}

/**
 * True if the volume is a copy. If only the operator can tell, this never returns, because the answer needs a new
 * container.
 */
async function isCopy(origin: Origin, container: Container, terminal: Terminal): Promise<boolean> {
  const byHost = judgeVolume(origin, container, process.env);
  const identity = byHost === "same" ? readIdentity() : null;
  const hasArrived = identity !== null && isFromOtherCluster(container.plan.pgdata, identity);
  const verdict = hasArrived ? judgeArrival(identity, process.env) : byHost;
  const question = hasArrived ? describeArrival(origin.nodeId, identity) : describeUnknown(origin, container);
  for (; verdict === "unknown"; await sleep(reminderMs)) terminal.note(question);
  if (verdict === "copied" && container.joinToken !== null) {
    const message = "PG_REPLICA_JOIN_TOKEN may lead this copy to its original";
    throw new CliError("bad-usage", message, "Unset it, and give the copies a new PG_REPLICA_JOIN_SECRET.");
  }
  return verdict === "copied";
}

export function hasMoved(container: Container): boolean {
  const origin = readOrigin(container.plan.pgdata);
  return origin !== null && judgeVolume(origin, container, process.env) === "moved";
}

function forgetCredentials(): void {
  for (const file of Object.values(credentialFiles)) removeFileDurably(file);
}

function readOrigin(pgdata: string): Origin | null {
  const saved = readSavedNode(pgdata);
  // For an emptied data directory, use the saved configuration, which is about to be restored.
  const kept = saved?.files.find(({ path }) => path === "pg_replica.conf");
  const keptText = kept?.kind === "file" ? Buffer.from(kept.base64, "base64").toString() : "";
  const settings = parseSettings(readFileIfThere(join(pgdata, "pg_replica.conf")) ?? keptText);
  const origin = originOf(settings.get("pg_replica.node_id"), settings.get("pg_replica.peers"));
  if (origin === null) return null;
  // Add the saved addresses, because pg_replica.peers is not updated when a member moves.
  const otherHosts = [...origin.otherHosts, ...(saved?.addresses ?? []).map((address) => splitAddress(address).host)];
  return { ...origin, otherHosts, hadPeers: otherHosts.length > 0 && recordedPeers(pgdata).length > 0 };
}

function originOf(nodeId: string | undefined, peers = ""): Origin | null {
  const members = parsePeers(peers, 7400);
  const own = members.find(({ name }) => name === nodeId);
  const otherHosts = members.filter((member) => member !== own).map(({ host }) => host);
  return own === undefined ? null : { nodeId: own.name, host: own.host, otherHosts, hadPeers: false };
}
