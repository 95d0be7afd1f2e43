/** The hidden command `container-node`: makes a container's volume a node that can start. Every step can be repeated. */

import { existsSync, mkdirSync, readdirSync } from "node:fs";
import { dirname, join } from "node:path";
import { credentialFiles } from "../../agent/adapters/provisioning/files.js";
import { installJoinSecret } from "../../agent/adapters/provisioning/join-secret.js";
import { readNodeSettings } from "../../postgres/config/settings.js";
import { changeSettingsFile } from "../../postgres/formats/config-file.js";
import { dataMajor } from "../../postgres/formats/versions.js";
import { readSavedNode, type SavedNode } from "../../postgres/prepare/saved-node.js";
import { isDataUnusable, isHalfClone } from "../../postgres/prepare/state.js";
import { isMountPoint } from "../../postgres/volumes/mounts.js";
import { removeTreeSync } from "../../storage/deletion.js";
import { readFileIfThere, removeFileDurably, replaceFileDurably } from "../../storage/durable-file.js";
import { lockStateDir, readMeta } from "../../storage/index.js";
import { migrateNode } from "../../storage/migration/migrate.js";
import { isNotedAsRemoved, setMemberAside } from "../../storage/removal.js";
import { readCredentials } from "../client/credentials.js";
import { CliError } from "../errors.js";
import { findNodeBindir } from "../node/bindir.js";
import { holdsServer, serverMajor } from "../node/preconditions.js";
import type { Terminal } from "../output/terminal.js";
import { askMember } from "../service/emptied.js";
import { generateCredentials } from "../setup/credentials.js";
import { createDataDirectory, hasDatabase } from "../setup/data-directory.js";
import { requireUsableWalDirectory } from "../setup/wal-directory.js";
import { compareVariables } from "./changed-variables.js";
import { hasMoved, settleDataVolume } from "./copied-volume.js";
import { recordVariables } from "./creation-variables.js";
import { enroll, keepCredentials, noCertificates } from "./credentials.js";
import { type Container, readContainer } from "./environment.js";
import { findCluster } from "./find-cluster.js";
import { recordIdentity } from "./kubernetes-origin.js";
import { createDatabase, discardUnfinished, finishDatabase, requirePassword } from "./new-database.js";
import { markTargetUsed, planRestore, requireNoBackups } from "./restore.js";
import { untilDone } from "./retry.js";
import { formatArguments, includeArguments, writeArguments } from "./server-arguments.js";
import { otherVersionHint } from "./versions.js";
import { witnessDirectory } from "./witness.js";

/** Exists while a database is being made a node, and says "adopt", "join" or "restore". */
const progressFile = (pgdata: string) => `${pgdata}.progress`;
const isRestoring = (pgdata: string) => readFileIfThere(progressFile(pgdata)) === "restore";

export async function runContainerNode(args: readonly string[], scriptRunner: string, given: Terminal): Promise<void> {
  // What init and join print is advice on starting the node.
  const terminal = { ...given, print: () => undefined };
  const container = readContainer(process.env, findNodeBindir(process.env.PGDATA ?? "", undefined));
  const { pgdata, port } = container.plan;
  requireOwnDirectory(pgdata);
  await migrateNode({ stateDir: join(pgdata, "pg_replica") });
  writeArguments(await formatArguments(args, port));
  if (!isRestoring(pgdata)) discardUnfinished(pgdata, terminal);
  if (!existsSync(progressFile(pgdata))) await settleDataVolume(container, terminal);
  recordIdentity(pgdata);
  const warnings = recordVariables(container, process.env);
  if (!existsSync(progressFile(pgdata)) && isNode(pgdata)) {
    for (const warning of warnings) terminal.note(warning);
    return updateNode(container, terminal);
  }
  if (await untilDone(terminal, () => joinCluster(container, terminal))) return;
  if (isRestoring(pgdata) || container.restore.length > 0) await restoreCluster(container, terminal);
  else await createCluster(container, scriptRunner, terminal);
}

/** The credentials and `PGDATA.node` are beside the data directory, and must be on the volume too. */
function requireOwnDirectory(pgdata: string): void {
  if (isMountPoint(pgdata)) {
    throw new CliError("bad-usage", `PGDATA "${pgdata}" is a mount point`, "Set PGDATA to a subdirectory of it.");
  }
  if (existsSync(witnessDirectory(pgdata))) {
    const hint = 'Start the container with the command "witness", or use an empty volume.';
    throw new CliError("not-empty", "the volume belongs to a witness", hint);
  }
  if (!holdsServer(dirname(pgdata))) return;
  const hint = `To make that database the first node, move all of its files into "${pgdata}".`;
  throw new CliError("not-empty", `the volume has a database in "${dirname(pgdata)}", outside PGDATA`, hint);
}

/** A member's data may be away during a rejoin, or emptied. `prepare` restores it. */
function isNode(pgdata: string): boolean {
  const isMember = existsSync(join(pgdata, "pg_replica", "meta")) || readSavedNode(pgdata) !== null;
  return isMember || readNodeSettings(pgdata).has("pg_replica.node_id");
}

/** @returns whether the volume has a database that does not come from the cluster @throws CliError */
function requireUsableVolume({ plan: { pgdata, waldir }, isFirst, database, restore }: Container): boolean {
  const isJoining = readFileIfThere(progressFile(pgdata)) === "join";
  if ((holdsServer(pgdata) && !isJoining) || isRestoring(pgdata)) {
    if (!isFirst) throw foreignDatabase(pgdata, "only the first node in PG_REPLICA_PEERS can bring one");
    return true;
  }
  if (!isJoining && existsSync(pgdata) && readdirSync(pgdata).length > 0) {
    throw new CliError("not-empty", `PGDATA "${pgdata}" is not empty, but has no database`, "Check the volume.");
  }
  if (waldir !== undefined) requireUsableWalDirectory(pgdata, waldir);
  if (isFirst && !isJoining && restore.length === 0) requirePassword(database);
  return false;
}

function foreignDatabase(pgdata: string, why: string): CliError {
  const hint = "Nothing was changed. To do without that database, use an empty volume.";
  return new CliError("not-empty", `"${pgdata}" has a database of its own, but ${why}`, hint);
}

async function updateNode(container: Container, terminal: Terminal): Promise<void> {
  const { pgdata } = container.plan;
  const major = dataMajor(pgdata);
  // This is no error, because a node that has missed an upgrade is cloned with the new version.
  if (major !== null && major !== (await serverMajor(container.plan.bindir)))
    terminal.note(`warning: this image lacks PostgreSQL ${major}, which wrote the data\nhint: ${otherVersionHint}`);
  const stored = readNodeSettings(pgdata);
  const certificate = stored.get("pg_replica.tls_cert_file") ?? readSavedNode(pgdata)?.credentials.tlsCertFile;
  const hasGeneratedCredentials = certificate === credentialFiles.cert;
  const { settings, notes } = compareVariables(container, stored, hasGeneratedCredentials, hasMoved(container));
  for (const note of notes) terminal.note(note);
  if (Object.keys(settings).length > 0) changeSettingsFile(join(pgdata, "pg_replica.conf"), settings);
  if (hasGeneratedCredentials && container.readmits) await readmitIfRemoved(container, terminal);
  if (hasGeneratedCredentials) await keepCredentials(container, terminal);
}

/** Returns false if there is no cluster, and this node is to create it. */
async function joinCluster(container: Container, terminal: Terminal): Promise<boolean> {
  const { pgdata } = container.plan;
  const hasOwnDatabase = requireUsableVolume(container);
  const hasClone = !hasOwnDatabase && (holdsServer(pgdata) || isHalfClone(pgdata));
  const token = await findCluster(container, hasClone, terminal);
  if (token === null) return false;
  if (hasOwnDatabase) throw foreignDatabase(pgdata, "the other nodes already have a cluster");
  const plan = await enroll(container, token);
  replaceFileDurably(progressFile(pgdata), "join");
  await createDataDirectory(plan, { allowOtherArchitecture: container.allowOtherArchitecture }, terminal);
  includeArguments(pgdata);
  removeFileDurably(progressFile(pgdata));
  return true;
}

/** Another attempt fetches only what is missing. */
async function restoreCluster(container: Container, terminal: Terminal): Promise<void> {
  const first = { ...container.plan, role: "first", restored: true } as const;
  const { pgdata } = first;
  if (hasDatabase(pgdata)) {
    if (!isRestoring(pgdata)) throw foreignDatabase(pgdata, "PG_REPLICA_RESTORE is set");
    await createDataDirectory(first, {}, terminal);
  } else {
    if (container.restore.length === 0) {
      const hint = "Set PG_REPLICA_RESTORE again, or use an empty volume.";
      throw new CliError("bad-usage", "an earlier start began a restore", hint);
    }
    mkdirSync(pgdata, { recursive: true, mode: 0o700 });
    const { plan, restore } = await planRestore(first, container, terminal);
    // An attempt to join may have left its lock file.
    removeTreeSync(join(pgdata, "pg_replica"), "own");
    if (!isRestoring(pgdata)) await generateCredentials(plan, noCertificates);
    replaceFileDurably(progressFile(pgdata), "restore");
    await createDataDirectory(plan, { restore }, terminal);
  }
  await markTargetUsed(first, container.restore);
  await installJoinSecret(container.joinSecret, "proven");
  includeArguments(pgdata);
  removeFileDurably(progressFile(pgdata));
}

/** A new database is adopted like an existing one, so the settings that its init scripts made stay in force. */
async function createCluster(container: Container, scriptRunner: string, terminal: Terminal): Promise<void> {
  const { pgdata, port } = container.plan;
  const set = { port: String(port) };
  const plan = { ...container.plan, role: "first", adopt: true, waldir: undefined, set } as const;
  const isNew = !holdsServer(pgdata);
  if (isNew) await requireNoBackups(plan, container.repository);
  terminal.note(isNew ? "creating a new cluster" : `creating a new cluster from the database in "${pgdata}"`);
  if (isNew) {
    requirePassword(container.database);
    // An attempt to join may have left its lock file.
    removeTreeSync(join(pgdata, "pg_replica"), "own");
    removeFileDurably(progressFile(pgdata));
    await createDatabase(container, scriptRunner, terminal);
    finishDatabase(pgdata);
  }
  // From here on, the database may have the replication role of these credentials.
  if (readFileIfThere(progressFile(pgdata)) !== "adopt") await generateCredentials(plan, noCertificates);
  await installJoinSecret(container.joinSecret, "proven");
  replaceFileDurably(progressFile(pgdata), "adopt");
  includeArguments(pgdata);
  await createDataDirectory(plan, { hasNoFormerClients: true }, terminal);
  removeFileDurably(progressFile(pgdata));
}

/**
 * With PG_REPLICA_READMIT, a removed node returns as a new member, with its data.
 * Takes the identity of a removed node away. Its agent then registers again, but only with a cluster of the same database.
 */
async function readmitIfRemoved(container: Container, terminal: Terminal): Promise<void> {
  const node = readSavedNode(container.plan.pgdata);
  if (node === null || !(isNotedAsRemoved(node.stateDir) || (await isReportedRemoved(node)))) return;
  const { name, stateDir } = node;
  const meta = await readMeta(stateDir);
  if (meta === null) return;
  if (isDataUnusable(stateDir)) {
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
