/** `init`: an empty directory becomes the first node of a new cluster. */
import { existsSync, readdirSync } from "node:fs";
import { join, resolve } from "node:path";
import { initCluster } from "../../postgres/bootstrap/init.js";
import { ensureHbaLines, lastConfigFile, writeNodeConfiguration } from "../../postgres/config/settings.js";
import { lowLimits } from "../../postgres/config/standby-limits.js";
import { runSingleUserRecovery, runTool } from "../../postgres/server/tools.js";
import { checkPasswordFile, readCredentials } from "../client/credentials.js";
import { CliError } from "../errors.js";
import type { Terminal } from "../output/terminal.js";
import { findBindir } from "./bindir.js";
import { describeSecret, makeSecret, withOwnSecret } from "./cluster-secret.js";
import { configOption, hbaLines, type NodeFlags, nodeSettings, requireReachable } from "./node-options.js";

const authMethods: ReadonlySet<string> = new Set(["scram-sha-256", "md5", "trust", "cert", "password"]);

export async function runInit(given: NodeFlags, terminal: Terminal): Promise<void> {
  const flags = withOwnSecret({ ...given, pgdata: resolve(given.pgdata) });
  const bindir = findBindir(flags.bindir);
  refuseRoot();
  requireReachable(flags);
  const auth = flags.auth ?? "scram-sha-256";
  if (!authMethods.has(auth)) {
    throw new CliError("bad-auth", `"${auth}" is not a method`, `Use one of: ${[...authMethods].join(", ")}.`);
  }
  // An agent that can not read these never makes its server the primary: said before a database is stopped for it.
  await readCredentials(describeSecret(flags) === null ? flags : { ...flags, secretFile: undefined });
  if (holdsServer(flags.pgdata)) {
    const { adoptDatabase } = await import("./adopt.js");
    if (await adoptDatabase({ ...flags, auth }, bindir, terminal)) terminal.print(nextSteps(flags, bindir));
    return;
  }
  requireEmpty(flags);
  if (needsPassword(auth) && flags.pwfile === undefined) {
    throw new CliError(
      "no-password",
      `with --auth ${auth} the superuser needs a password, or nobody can log in`,
      "Name a file that holds it with --pwfile, or choose --auth cert or trust.",
    );
  }
  await checkPasswordFile(flags.pwfile);
  if (flags.dryRun === true) {
    terminal.print(
      `would do: make a database cluster in ${flags.pgdata}, the first node (${flags.nodeId}) of a cluster`,
    );
    return;
  }
  const secret = describeSecret(flags);
  if (secret !== null) terminal.note(secret);
  makeSecret(flags);
  terminal.note(`making a database cluster in ${flags.pgdata}`);
  await initCluster({
    pgdata: flags.pgdata,
    bindir,
    superuser: flags.superuser ?? "postgres",
    authLocal: auth === "cert" ? "peer" : auth,
    authHost: auth,
    passwordFile: flags.pwfile,
  });
  if (flags.replicationUser !== undefined) {
    const { describeReplicationRole, makeReplicationRole } = await import("./replication-role.js");
    terminal.note(describeReplicationRole(flags) ?? "");
    await makeReplicationRole({ ...flags, auth }, { pgdata: flags.pgdata, bindir });
  }
  writeNodeConfiguration(flags.pgdata, nodeSettings(flags, true));
  await recordLimits(flags, bindir, terminal);
  ensureHbaLines(join(flags.pgdata, "pg_hba.conf"), await hbaLines({ ...flags, auth }));
  terminal.print(nextSteps(flags, bindir));
}

/** initdb has recorded its own settings; where this node's are lower, a start in between records those. */
async function recordLimits({ pgdata, set }: NodeFlags, bindir: string, terminal: Terminal): Promise<void> {
  const low = await lowLimits({ pgdata, bindir }, Object.keys(set));
  if (low.length === 0) return;
  terminal.note(`recording ${low.map(({ name, configured }) => `${name} = ${configured}`).join(", ")}`);
  await runSingleUserRecovery({ pgdata, bindir });
}

export function needsPassword(auth: string): boolean {
  return auth === "scram-sha-256" || auth === "md5" || auth === "password";
}

/** "postgres (PostgreSQL) 15.18 (Debian ...)" */
export async function serverMajor(bindir: string): Promise<number> {
  const [line = ""] = await runTool({ bindir, tool: "postgres", args: ["--version"] });
  const major = /\(PostgreSQL\) (\d+)/.exec(line)?.[1];
  if (major === undefined)
    throw new CliError("no-version", `"${line}" names no version of PostgreSQL`, "Check --bindir.");
  return Number(major);
}

export function refuseRoot(): void {
  if (process.geteuid?.() !== 0) return;
  throw new CliError(
    "root",
    "PostgreSQL's programs refuse to run as root",
    "Run this as the server's user, for example: runuser -u postgres -- pg_replica ...",
  );
}

export function holdsServer(pgdata: string): boolean {
  return existsSync(join(pgdata, "PG_VERSION"));
}

/** @throws CliError unless the directory is empty or not there, and nothing is said about a server in it */
export function requireEmpty({ pgdata, configFile }: NodeFlags): void {
  if (existsSync(pgdata) && readdirSync(pgdata).length > 0) {
    throw new CliError("not-empty", `${pgdata} is not empty`, "Name an empty or a new directory.");
  }
  if (configFile !== undefined) {
    throw new CliError(
      "no-server",
      `--config-file is for a server that exists, and ${pgdata} holds none`,
      "Check -D, or leave --config-file out: a new node has its postgresql.conf in the data directory.",
    );
  }
}

export function nextSteps(flags: NodeFlags, bindir: string): string {
  const configFile = flags.configFile ?? lastConfigFile(flags.pgdata);
  const option = configFile === undefined ? null : configOption(configFile);
  return [
    `node ${flags.nodeId} is ready. Start it with your service manager, which runs "pg_replica prepare" first, or with`,
    `  pg_replica supervise -D ${flags.pgdata} --bindir ${bindir} --log ${flags.pgdata}.log${option === null ? "" : ` ${option}`}`,
    ...(option === null ? [] : [`(pg_replica.service needs that option too: Environment=CONFIG_OPTION=${option})`]),
    "then see",
    `  pg_replica list -D ${flags.pgdata}`,
  ].join("\n");
}
