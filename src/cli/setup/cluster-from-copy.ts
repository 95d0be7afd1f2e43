/** Makes a stopped copy of a node the first node of a new cluster. It runs as the server's user, and can be repeated. */
import { randomBytes } from "node:crypto";
import { realpathSync } from "node:fs";
import { homedir } from "node:os";
import { join, resolve } from "node:path";
import pg from "pg";
import { advertisedHost } from "../../agent/adapters/location.js";
import { credentialFiles, readClusterFacts } from "../../agent/adapters/provisioning/files.js";
import { readVoteOnlyConfig } from "../../agent/adapters/vote-only-config.js";
import { bracketed } from "../../control/diagnosis/view.js";
import { roleOf } from "../../postgres/access/session-settings.js";
import { databaseOf, parseConninfo, withParameters } from "../../postgres/client/conninfo.js";
import { scramVerifier } from "../../postgres/client/scram.js";
import { writeNodeConfiguration } from "../../postgres/config/settings.js";
import { parseList } from "../../postgres/config/start-settings.js";
import { surveyLayout } from "../../postgres/directory/layout.js";
import { addOriginal } from "../../postgres/directory/originals.js";
import { serversIn } from "../../postgres/os/processes.js";
import { isDataUnusable } from "../../postgres/prepare/state.js";
import { runSingleUserSql } from "../../postgres/server/tools.js";
import { markDurably, readFileIfThere, removeFileDurably, replaceFileDurably } from "../../storage/durable-file.js";
import { describeCopy, lockStateDir, readMeta } from "../../storage/index.js";
import { detachingFile } from "../../storage/location.js";
import { migrateNode } from "../../storage/migration/migrate.js";
import { CliError } from "../errors.js";
import { deleteState } from "../node/delete-state.js";
import { holdsServer } from "../node/preconditions.js";
import type { Terminal } from "../output/terminal.js";
import { generateCredentials } from "./credentials.js";
import { createDataDirectory } from "./data-directory.js";
import { detachConfiguration, detachDatabase, keptByCopy } from "./detach-copy.js";
import type { Plan } from "./layout.js";
import type { LocalNode } from "./local-node.js";

type NewNode = Pick<Plan, "nodeId" | "address" | "bindir">;

/** An agent outlives its server for a while. */
const agentExitMs = 60_000;

const hasGeneratedCredentials = (node: LocalNode) =>
  node.settings.get("pg_replica.tls_cert_file") === credentialFiles.cert;

/** @throws CliError */
export async function requireUsableCopy(node: LocalNode): Promise<void> {
  const { pgdata, stateDir, configFile, settings } = node;
  await migrateNode(node);
  if (!holdsServer(pgdata) || isDataUnusable(stateDir)) {
    const message = `"${pgdata}" has no complete database: it was copied during a rejoin, restore or upgrade`;
    throw new CliError("half-rejoined", message, "Use the copy of another node.");
  }
  const original = (await readVoteOnlyConfig(stateDir, "start").catch(() => null))?.server.pgdata ?? pgdata;
  if (!holdsServer(original) || realpathSync(original) === realpathSync(pgdata)) return;
  const { walDirectory, tablespaces } = surveyLayout(pgdata, 0);
  const paths = [stateDir, configFile, settings.get("data_directory"), walDirectory, ...Object.values(tablespaces)];
  if (hasGeneratedCredentials(node)) paths.push(credentialFiles.cert);
  const shared = paths.find((path) => path && !`${resolve(pgdata, path)}/`.startsWith(`${pgdata}/`));
  if (shared === undefined) return;
  const message = `this copy may share "${shared}" with its original in "${original}"`;
  throw new CliError("is-node", message, "Put the copy on another machine.");
}

export async function createClusterFromCopy(node: LocalNode, next: NewNode, terminal: Terminal): Promise<void> {
  const { pgdata, stateDir, configFile } = node;
  await requireUsableCopy(node);
  if (serversIn(pgdata).length > 0)
    throw new CliError("running", `a server is running in "${pgdata}"`, "Stop its service first.");
  // No agent runs in a directory that was copied file by file, and its lock file is that of the original.
  const lock = (await describeCopy(stateDir)) === null ? await lockStateDir(stateDir, agentExitMs) : null;
  markDurably(detachingFile(stateDir));
  await lock?.release();
  const meta = await readMeta(stateDir);
  if (meta?.clusterId) addOriginal(pgdata, { clusterId: meta.clusterId, hosts: node.peers.map(({ host }) => host) });
  await detachConfiguration(node, terminal);
  await detachDatabase(node, next.bindir);
  deleteState(node, keptByCopy);
  writeNodeConfiguration(pgdata, firstNodeSettings(node, next), configFile);
  if (hasGeneratedCredentials(node)) await replaceGeneratedCredentials(node, next, terminal);
  else await replaceOwnCredentials(node, next, terminal);
  removeFileDurably(detachingFile(stateDir));
}

function firstNodeSettings(node: LocalNode, { nodeId, address }: NewNode): Record<string, string> {
  const settings: Record<string, string> = {
    "pg_replica.node_id": nodeId,
    "pg_replica.peers": `${nodeId}=${bracketed(address)}:${node.raftPort}`,
    "pg_replica.bootstrap": "on",
    "pg_replica.advertise_dsn": dsnAt(node, address),
  };
  const oldHost = advertisedHost(node) ?? "";
  for (const name of ["listen_addresses", "pg_replica.listen_addresses"]) {
    const hosts = parseList(node.settings.get(name) ?? "*");
    if (hosts.includes(oldHost)) settings[name] = hosts.map((host) => (host === oldHost ? address : host)).join();
  }
  return settings;
}

function dsnAt({ advertiseDsn, port }: LocalNode, host: string): string {
  return withParameters(advertiseDsn, { host, hostaddr: null, port: String(port) });
}

/** Adopts the database as `setup --adopt` does. */
async function replaceGeneratedCredentials(node: LocalNode, next: NewNode, terminal: Terminal): Promise<void> {
  const { pgdata, port, raftPort, httpPort, configFile, advertiseDsn } = node;
  const lease = node.settings.get("pg_replica.failover_timeout_ms");
  const plan: Plan = {
    nodeId: next.nodeId,
    address: next.address,
    bindir: next.bindir,
    role: "first",
    adopt: true,
    isCreated: false,
    pgdata,
    port,
    raftPort,
    httpPort,
    configFile,
    set: lease === undefined ? {} : { "pg_replica.failover_timeout_ms": lease },
  };
  await generateCredentials(plan, { ca: null, caKey: null, cert: null, key: null });
  const facts = { ...(await readClusterFacts()), superuser: roleOf(advertiseDsn), database: databaseOf(advertiseDsn) };
  replaceFileDurably(credentialFiles.cluster, `${JSON.stringify(facts)}\n`);
  await createDataDirectory(plan, { hasNoFormerClients: true }, { ...terminal, print: () => undefined });
}

/** The operator's files may be shared with the original, or be restored by configuration management, so new ones are named. */
async function replaceOwnCredentials(node: LocalNode, next: NewNode, terminal: Terminal): Promise<void> {
  const { pgdata, configFile, advertiseDsn } = node;
  const [secretFile, passfile] = [`${pgdata}.copy.secret`, `${pgdata}.copy.pgpass`];
  replaceFileDurably(secretFile, `${randomBytes(32).toString("hex")}\n`);
  writeNodeConfiguration(pgdata, { "pg_replica.secret_file": secretFile }, configFile);
  terminal.note(`the new cluster secret is in "${secretFile}"`);
  const role = node.settings.get("pg_replica.replication_user");
  if (role) {
    const password = randomBytes(24).toString("hex");
    const before = resolve(pgdata, parseConninfo(advertiseDsn).get("passfile") ?? join(homedir(), ".pgpass"));
    // The first matching line counts.
    replaceFileDurably(
      passfile,
      `*:*:*:${role.replace(/[\\:]/g, "\\$&")}:${password}\n${readFileIfThere(before) ?? ""}`,
    );
    const statements = [
      `ALTER ROLE ${pg.escapeIdentifier(role)} PASSWORD ${pg.escapeLiteral(scramVerifier(password))}`,
    ];
    await runSingleUserSql({ pgdata, configFile, bindir: next.bindir, database: databaseOf(advertiseDsn), statements });
    const dsn = withParameters(dsnAt(node, next.address), { passfile });
    writeNodeConfiguration(pgdata, { "pg_replica.advertise_dsn": dsn }, configFile);
    terminal.note(`the new password of role "${role}" is in "${passfile}"`);
  }
  terminal.note("warning: any certificates and HTTP tokens are still those of the original; replace them");
}
