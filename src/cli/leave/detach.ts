/** The steps of `leave` that run as the server's user. Each can be repeated. */

import type { X509Certificate } from "node:crypto";
import { existsSync, mkdirSync, readdirSync, renameSync } from "node:fs";
import { join } from "node:path";
import { advertisedHost } from "../../agent/adapters/location.js";
import { credentialFiles, manualNodeFile } from "../../agent/adapters/provisioning/files.js";
import { originsFile, parseOrigins } from "../../control/retention/origins.js";
import { catalogGuard, walGuard } from "../../control/retention/slot-rules.js";
import { useLibpqOf } from "../../postgres/client/libpq.js";
import { useOwnArchive } from "../../postgres/config/settings.js";
import { createStandbySignal } from "../../postgres/config/standby-signal.js";
import { readSlotFile } from "../../postgres/formats/slot-state.js";
import { keptInState } from "../../postgres/prepare/consent.js";
import { forgetChosenTimeline } from "../../postgres/wal/chosen-timeline.js";
import { removeTreeSync } from "../../storage/deletion.js";
import { fsyncDirectory, readFileIfThere, removeFileDurably, replaceFileDurably } from "../../storage/durable-file.js";
import { createRequest, findIssuer, isOwnAuthority, issueCertificate } from "../../transport/pki.js";
import { leavingFeatures } from "../features.js";
import { deleteState, stateDirectories } from "../node/delete-state.js";
import type { Terminal } from "../output/terminal.js";
import { releaseDebianCluster } from "../setup/debian-files.js";
import { type LocalNode, readLocalNode } from "../setup/local-node.js";
import { serveSteps } from "../setup/step-process.js";
import { cleanDatabases } from "./databases.js";
import { type Departure, departureFile, type PlainServer, saveDeparture } from "./departure.js";
import { confirmDecision, requireUsableData } from "./membership.js";
import { removeIfEmpty } from "./own-files.js";
import { foldOwnFiles, moveConfiguration, resetReplication } from "./plain-config.js";

export interface LeaveStep {
  readonly phase: "record" | "detach" | "clean";
  readonly server: PlainServer;
  readonly departure: Departure;
}

/** The hidden command "leave-step". */
export function runLeaveStep(terminal: Terminal): Promise<void> {
  return serveSteps(terminal, perform);
}

async function perform({ phase, server, departure }: LeaveStep, terminal: Terminal): Promise<void> {
  useLibpqOf(server.bindir);
  if (phase === "record") return saveDeparture(server.pgdata, departure);
  if (phase === "detach") return detach(server, departure);
  await cleanDatabases(server, departure, terminal);
  removeFileDurably(departureFile(server.pgdata));
}

/** Removes pg_replica from a stopped server. The node's settings go last, because they say where its state is. */
async function detach(server: PlainServer, departure: Departure): Promise<void> {
  const { pgdata, debianCluster } = server;
  const node = await readLocalNode(pgdata);
  if (debianCluster !== null) mkdirSync(server.fileDirectory, { recursive: true });
  if (node.nodeId !== "") {
    await requireUsableData(node);
    await confirmDecision(node, departure);
    useOwnArchive(pgdata);
    dropSlots(node, departure);
    for (const feature of await leavingFeatures()) await feature.detach?.(node, server.fileDirectory);
    await retireCredentials(node);
    forgetChosenTimeline(pgdata);
    if (departure.role === "primary") removeFileDurably(join(pgdata, "standby.signal"));
    else createStandbySignal(pgdata);
    deleteState(node, stateDirectories(node).flatMap(keptInState));
    removeIfEmpty(join(pgdata, "pg_replica"));
    resetReplication(pgdata, node.nodeId, departure);
  }
  if (existsSync(node.configFile)) {
    await foldOwnFiles(node);
    if (node.configFile !== server.configFile) await moveConfiguration(node, server.configFile);
  }
  if (debianCluster !== null) releaseDebianCluster(debianCluster);
}

/**
 * Drops pg_replica's slots and a standby's copies, which nothing would advance and which would fill the disk. The
 * primary keeps its users' slots.
 */
function dropSlots({ pgdata, stateDir }: LocalNode, { role }: Departure): void {
  const slots = join(pgdata, "pg_replslot");
  const carried = parseOrigins(readFileIfThere(join(stateDir, originsFile)) ?? "");
  for (const name of readdirSync(slots)) {
    const file = join(slots, name, "state");
    if (!/^\w+$/.test(name) || !existsSync(file)) continue;
    const isOwn = [catalogGuard, walGuard].includes(name) || /^pg_replica_\d+(_\d+_\d+)?$/.test(name);
    if (!isOwn && (role === "primary" || !(carried.has(name) || readSlotFile(file).isSynced))) continue;
    // Drop the slot as PostgreSQL does, by renaming it. The next start deletes the directory.
    removeTreeSync(join(slots, `${name}.tmp`), "own");
    renameSync(join(slots, name), join(slots, `${name}.tmp`));
  }
  fsyncDirectory(slots);
}

/** Returns the CA if `setup` has created it, and this node has its key. */
export function ownIssuer(): X509Certificate | undefined {
  const [ca, key] = [readFileIfThere(credentialFiles.ca), readFileIfThere(credentialFiles.caKey)];
  const issuer = ca === null || key === null ? undefined : findIssuer(ca, key);
  return issuer !== undefined && isOwnAuthority(issuer) ? issuer : undefined;
}

export function usesOwnCredentials({ settings }: LocalNode): boolean {
  return settings.get("pg_replica.tls_cert_file") === credentialFiles.cert;
}

/**
 * Extends the node's certificate to the lifetime of its CA, and deletes the cluster's secrets. The server and its
 * standbys keep using the certificates and passwords, but nothing renews them.
 */
async function retireCredentials(node: LocalNode): Promise<void> {
  if (!usesOwnCredentials(node)) return;
  const issuer = ownIssuer();
  const host = advertisedHost(node);
  if (issuer !== undefined && host !== undefined) {
    const subject = { name: node.nodeId, host, hasServer: true };
    const request = await createRequest(credentialFiles.key);
    const lifetimeMs = Date.parse(issuer.validTo) - Date.now();
    replaceFileDurably(credentialFiles.cert, await issueCertificate(credentialFiles, request, subject, lifetimeMs));
  }
  for (const file of [credentialFiles.secret, credentialFiles.cluster, manualNodeFile]) removeFileDurably(file);
}
