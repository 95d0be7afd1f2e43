/** The hidden command `container-node`: makes a container's volume a node that can start. Every step can be repeated. */
import { existsSync, readdirSync, rmSync } from "node:fs";
import { dirname, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { credentialFiles } from "../../agent/process/provisioning/files.js";
import { installJoinSecret } from "../../agent/process/provisioning/join-secret.js";
import { readNodeSettings } from "../../postgres/config/settings.js";
import { changeSettingsFile } from "../../postgres/formats/config-file.js";
import { isHalfClone } from "../../postgres/prepare/journal.js";
import { readSavedNode } from "../../postgres/prepare/saved-node.js";
import { isMountPoint } from "../../postgres/volumes/mounts.js";
import { readFileIfThere, removeFileDurably, replaceFileDurably } from "../../storage/durable-file.js";
import type { TokenContents } from "../../transport/join-token.js";
import { CliError, describeError, exitCodeOf, exitCodes } from "../errors.js";
import { findBindir } from "../node/bindir.js";
import { holdsServer } from "../node/preconditions.js";
import type { Terminal } from "../output/terminal.js";
import { generateCredentials, redeemToken } from "../setup/credentials.js";
import { createDataDirectory } from "../setup/data-directory.js";
import { requireUsableWalDirectory } from "../setup/wal-directory.js";
import { compareVariables } from "./changed-variables.js";
import { type Container, readContainer } from "./environment.js";
import { findCluster } from "./find-cluster.js";
import { createDatabase, discardUnfinished, finishDatabase, requirePassword } from "./new-database.js";
import { readmitIfRemoved } from "./readmit.js";
import { formatArguments, includeArguments, writeArguments } from "./server-arguments.js";

const noCertificates = { ca: null, caKey: null, cert: null, key: null };
const longestRetryMs = 60_000;

/** Exists while a database is being made a node, and says "adopt" or "join". */
const progressFile = (pgdata: string) => `${pgdata}.progress`;

export async function runContainerNode(args: readonly string[], scriptRunner: string, given: Terminal): Promise<void> {
  // What init and join print is advice on starting the node.
  const terminal = { ...given, print: () => undefined };
  const container = readContainer(process.env, findBindir(undefined));
  const { pgdata, port } = container.plan;
  requireOwnDirectory(pgdata);
  writeArguments(await formatArguments(args, port));
  discardUnfinished(pgdata, terminal);
  if (!existsSync(progressFile(pgdata)) && isNode(pgdata)) return updateNode(container, terminal);
  for (let pauseMs = 2000; ; pauseMs = Math.min(2 * pauseMs, longestRetryMs)) {
    const hasOwnDatabase = requireUsableVolume(container);
    const hasCopy = !hasOwnDatabase && (holdsServer(pgdata) || isHalfClone(pgdata));
    const token = await findCluster(container, hasCopy, terminal);
    if (token === null) return createCluster(container, scriptRunner, terminal);
    if (hasOwnDatabase) throw foreignDatabase(pgdata, "the other nodes already have a cluster");
    try {
      return await joinCluster(container, token, terminal);
    } catch (error) {
      if (exitCodeOf(error) === exitCodes.refused) throw error;
      terminal.note(`${describeError(error)}; trying again`);
      await sleep(pauseMs);
    }
  }
}

/** The credentials and `PGDATA.node` are beside the data directory, and must be on the volume too. */
function requireOwnDirectory(pgdata: string): void {
  if (isMountPoint(pgdata)) {
    throw new CliError("bad-usage", `PGDATA "${pgdata}" is a mount point`, "Set PGDATA to a subdirectory of it.");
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
function requireUsableVolume({ plan: { pgdata, waldir }, isFirst, database }: Container): boolean {
  const isJoining = readFileIfThere(progressFile(pgdata)) === "join";
  if (holdsServer(pgdata) && !isJoining) {
    if (!isFirst) throw foreignDatabase(pgdata, "only the first node in PG_REPLICA_PEERS can bring one");
    return true;
  }
  if (!isJoining && existsSync(pgdata) && readdirSync(pgdata).length > 0) {
    throw new CliError("not-empty", `PGDATA "${pgdata}" is not empty, but has no database`, "Check the volume.");
  }
  if (waldir !== undefined) requireUsableWalDirectory(pgdata, waldir);
  if (isFirst && !isJoining) requirePassword(database);
  return false;
}

function foreignDatabase(pgdata: string, why: string): CliError {
  const hint = "Nothing was changed. To clone the cluster's database instead, use an empty volume.";
  return new CliError("not-empty", `"${pgdata}" has a database of its own, but ${why}`, hint);
}

async function updateNode(container: Container, terminal: Terminal): Promise<void> {
  const { pgdata } = container.plan;
  const stored = readNodeSettings(pgdata);
  const certificate = stored.get("pg_replica.tls_cert_file") ?? readSavedNode(pgdata)?.credentials.tlsCertFile;
  const hasGeneratedCredentials = certificate === credentialFiles.cert;
  const { settings, notes } = compareVariables(container, stored, hasGeneratedCredentials);
  for (const note of notes) terminal.note(note);
  if (Object.keys(settings).length > 0) changeSettingsFile(join(pgdata, "pg_replica.conf"), settings);
  if (hasGeneratedCredentials && container.readmits) await readmitIfRemoved(pgdata, terminal);
  if (hasGeneratedCredentials) await keepCredentials(container, terminal);
}

/** A node that has lost its credentials, or missed their rotation, enrolls again and keeps its data. */
async function keepCredentials(container: Container, terminal: Terminal): Promise<void> {
  if (existsSync(credentialFiles.cluster)) return installJoinSecret(container.joinSecret, false);
  terminal.note("this node has no credentials; asking the other nodes for them");
  const token = await findCluster(container, true, terminal);
  if (token !== null) await enroll(container, token);
}

async function enroll({ plan, joinSecret }: Container, token: TokenContents): Promise<void> {
  await redeemToken(plan, noCertificates, token);
  await installJoinSecret(joinSecret, true);
}

async function joinCluster(container: Container, token: TokenContents, terminal: Terminal): Promise<void> {
  const { plan } = container;
  await enroll(container, token);
  replaceFileDurably(progressFile(plan.pgdata), "join");
  await createDataDirectory(plan, {}, terminal);
  removeFileDurably(progressFile(plan.pgdata));
}

/** A new database is adopted like an existing one, so the settings that its init scripts made stay in force. */
async function createCluster(container: Container, scriptRunner: string, terminal: Terminal): Promise<void> {
  const { pgdata, port } = container.plan;
  const set = { port: String(port) };
  const plan = { ...container.plan, role: "first", adopt: true, waldir: undefined, set } as const;
  const isNew = !holdsServer(pgdata);
  terminal.note(isNew ? "creating a new cluster" : `creating a new cluster from the database in "${pgdata}"`);
  if (isNew) {
    requirePassword(container.database);
    // An attempt to join may have left its lock file.
    rmSync(join(pgdata, "pg_replica"), { recursive: true, force: true });
    removeFileDurably(progressFile(pgdata));
    await createDatabase(container, scriptRunner, terminal);
    finishDatabase(pgdata);
  }
  // From here on, the database may have the replication role of these credentials.
  if (readFileIfThere(progressFile(pgdata)) !== "adopt") await generateCredentials(plan, noCertificates);
  await installJoinSecret(container.joinSecret, true);
  replaceFileDurably(progressFile(pgdata), "adopt");
  includeArguments(pgdata);
  await createDataDirectory(plan, {}, terminal);
  removeFileDurably(progressFile(pgdata));
}
