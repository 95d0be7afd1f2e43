/** `init`: creates the first node of a new cluster. */

import { existsSync } from "node:fs";
import { join } from "node:path";
import { initCluster } from "../../postgres/bootstrap/init.js";
import {
  ensureHbaLines,
  lastConfigFile,
  reserveWorkers,
  writeNodeConfiguration,
} from "../../postgres/config/settings.js";
import { lowLimits } from "../../postgres/config/standby-limits.js";
import { parseBoolean } from "../../postgres/config/start-settings.js";
import { editRawFile } from "../../postgres/formats/config-file.js";
import { runSingleUserRecovery } from "../../postgres/server/tools.js";
import { type CliCredentials, checkPasswordFile, readCredentials } from "../client/credentials.js";
import { CliError } from "../errors.js";
import { shellCommand } from "../output/shell.js";
import type { Terminal } from "../output/terminal.js";
import { findBindir } from "./bindir.js";
import { describeSecret, makeSecret, withOwnSecret } from "./cluster-secret.js";
import { describeChoices } from "./database-choices.js";
import { askPeers, refuseEmptiedMember, refuseSecondCluster } from "./existing-cluster.js";
import { initdbArguments, refuseInitdbOptions } from "./initdb-options.js";
import {
  configOption,
  hbaLines,
  type NodeFlags,
  needsPassword,
  nodeSettings,
  normalizeFlags,
  requireReachable,
  stateDirectory,
} from "./node-options.js";
import { adoptWithTls, planServerTls, withChannelBinding, withTlsDsn, writeTlsFiles } from "./node-tls.js";
import { parsePeers } from "./peers.js";
import {
  holdsServer,
  refuseRoot,
  requireEmpty,
  requireValidSettings,
  requireWritableFile,
  serverMajor,
} from "./preconditions.js";
import { makeReplicationRole, planReplicationRole } from "./replication-role.js";
import { asksForStandbyCluster, initStandbyCluster, type StandbyInitFlags } from "./standby-init.js";

/** @param noteProgress receives the notes about a new database that are not warnings */
export async function runInit(
  given: StandbyInitFlags,
  terminal: Terminal,
  noteProgress = (text: string) => terminal.note(text),
): Promise<void> {
  const flags = withOwnSecret(normalizeFlags(given));
  const bindir = findBindir(flags.bindir);
  refuseRoot();
  requireReachable(flags);
  const auth = flags.auth ?? "scram-sha-256";
  // A node with unreadable credentials never becomes primary, so report that before the operator stops a database.
  const credentials = await readCredentials(
    describeSecret(flags) === null ? flags : { ...flags, secretFile: undefined },
  );
  if (flags.secretFile && describeSecret(flags) !== null) await requireWritableFile(flags.secretFile);
  if (asksForStandbyCluster(flags)) {
    refuseInitdbOptions(flags.initdb, "a standby cluster clones its upstream's database");
    await requireNoCluster(flags, credentials);
    if (await initStandbyCluster(withTlsDsn({ ...flags, auth }), bindir, terminal))
      terminal.print(nextSteps(flags, bindir));
    return;
  }
  if (holdsServer(flags.pgdata)) {
    refuseInitdbOptions(flags.initdb, "an adopted database keeps its own");
    const { adoptDatabase, withExistingPaths } = await import("./adopt.js");
    const existing = await withExistingPaths({ ...flags, auth }, bindir);
    await requireNoCluster(existing, credentials);
    if (await adoptWithTls(existing, true, (node) => adoptDatabase(node, bindir, terminal)))
      terminal.print(nextSteps(flags, bindir));
    return;
  }
  await requireEmpty(flags);
  await checkSuperuser(flags, auth);
  const encrypted = withTlsDsn({ ...flags, auth });
  const node = auth === "scram-sha-256" ? withChannelBinding(encrypted) : encrypted;
  const tls = await planServerTls(node, new Map());
  const settings = { ...nodeSettings(node, true), ...tls.settings };
  await requireValidSettings(flags, { bindir, settings }, terminal);
  const role = planReplicationRole({ ...flags, auth });
  const rules = await hbaLines(node);
  await requireNoCluster(flags, credentials);
  if (mayCreateCluster(flags)) refuseEmptiedMember(flags.pgdata);
  if (auth === "cert" && !(settings.ssl && settings.ssl_ca_file)) {
    terminal.note("warning: with --auth cert, no node can connect until you set ssl and ssl_ca_file");
  }
  const choices = Object.entries(describeChoices(flags.initdb)).map(([label, value]) => `  ${label}: ${value}`);
  noteProgress(["these choices for the new database are permanent:", ...choices].join("\n"));
  if (flags.dryRun === true) {
    terminal.print(`would do: initialize ${flags.pgdata} as node ${flags.nodeId} of a new cluster`);
    return;
  }
  const secret = describeSecret(flags);
  if (secret !== null) noteProgress(secret);
  makeSecret(flags);
  noteProgress(`initializing data directory ${flags.pgdata}`);
  await initCluster({
    pgdata: flags.pgdata,
    bindir,
    superuser: flags.superuser ?? "postgres",
    major: await serverMajor(bindir),
    passwordFile: flags.pwfile,
    args: [`--auth-local=${auth === "cert" ? "peer" : auth}`, `--auth-host=${auth}`, ...initdbArguments(flags.initdb)],
  });
  // initdb writes "host" entries even for this method, which PostgreSQL accepts only in "hostssl" entries.
  if (auth === "cert")
    editRawFile(join(flags.pgdata, "pg_hba.conf"), (text) => (text ?? "").replace(/^host /gm, "hostssl "));
  if (role !== null) {
    noteProgress(role);
    await makeReplicationRole({ ...flags, auth }, { pgdata: flags.pgdata, bindir });
  }
  writeTlsFiles(flags.pgdata, tls);
  reserveWorkers(join(flags.pgdata, "postgresql.conf"));
  writeNodeConfiguration(flags.pgdata, settings);
  await recordLimits(flags, bindir, noteProgress);
  ensureHbaLines(settings.hba_file ?? join(flags.pgdata, "pg_hba.conf"), rules);
  terminal.print(nextSteps(flags, bindir));
}

/** Neither an existing member nor a node that may not bootstrap would create a cluster. */
function mayCreateCluster(flags: NodeFlags): boolean {
  if (existsSync(join(stateDirectory(flags), "meta"))) return false;
  return parseBoolean(flags.set["pg_replica.bootstrap"] ?? "on") !== false;
}

async function requireNoCluster(flags: NodeFlags, credentials: CliCredentials): Promise<void> {
  if (!mayCreateCluster(flags)) return;
  refuseSecondCluster(await askPeers(parsePeers(flags.peers ?? ""), credentials, flags.nodeId));
}

/** pg_control holds initdb's limits. If this node's are lower, a start in single-user mode records them. */
async function recordLimits({ pgdata, set }: NodeFlags, bindir: string, noteProgress: Terminal["note"]): Promise<void> {
  const low = await lowLimits({ pgdata, bindir }, Object.keys(set));
  if (low.length === 0) return;
  noteProgress(`recording ${low.map(({ name, configured }) => `${name} = ${configured}`).join(", ")}`);
  await runSingleUserRecovery({ pgdata, bindir });
}

async function checkSuperuser({ superuser = "postgres", pwfile }: NodeFlags, auth: string): Promise<void> {
  if (superuser === "" || superuser.startsWith("pg_")) {
    const hint = 'A role name cannot be empty or begin with "pg_".';
    throw new CliError("bad-name", `invalid superuser name "${superuser}"`, hint);
  }
  if (pwfile === "" || (needsPassword(auth) && pwfile === undefined)) {
    throw new CliError(
      "no-password",
      pwfile === "" ? "--pwfile is empty" : `--auth ${auth} requires a superuser password`,
      "Specify a file that contains the password with --pwfile, or use --auth cert or --auth trust.",
    );
  }
  await checkPasswordFile(pwfile);
}

export function nextSteps(flags: Pick<NodeFlags, "nodeId" | "pgdata" | "configFile">, bindir: string): string {
  const configFile = flags.configFile ?? lastConfigFile(flags.pgdata);
  const { pgdata } = flags;
  const isDefault = configFile === undefined || configFile === join(pgdata, "postgresql.conf");
  const options = isDefault ? [] : [configOption(configFile)];
  return [
    `node ${flags.nodeId} is ready. Start it with your service manager, which runs "pg_replica prepare" first, or with`,
    `  ${shellCommand(["pg_replica", "supervise", "-D", pgdata, "--bindir", bindir, "--log", `${pgdata}.log`, ...options])}`,
    ...options.map((option) => `(pg_replica.service also needs this option: Environment=CONFIG_OPTION=${option})`),
    "Then check it with",
    `  ${shellCommand(["pg_replica", "list", "-D", pgdata])}`,
  ].join("\n");
}
