/**
 * Data directories that exist already: a database becomes the first node (`init`), a standby of the cluster's database
 * becomes another one (`join`). Everything is looked at and said before anything is changed.
 */
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { rm } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import {
  type Configured,
  checkedSettings,
  checkServerSettings,
  ensureHbaLines,
  lastConfigFile,
  readSetting,
  useOwnArchive,
  writeNodeConfiguration,
} from "../../postgres/config/settings.js";
import { lowLimits } from "../../postgres/config/standby-limits.js";
import { serversIn } from "../../postgres/prepare/processes.js";
import { readControlFile } from "../../postgres/server/control-file.js";
import { runSingleUserRecovery, runTool } from "../../postgres/server/tools.js";
import { readMeta } from "../../storage/index.js";
import { CliError } from "../errors.js";
import { confirm, type Terminal } from "../output/terminal.js";
import { checkAdvertisedRole, socketDsn } from "./adopt-role.js";
import { describeSecret, makeSecret } from "./cluster-secret.js";
import { serverMajor } from "./init.js";
import { hbaLines, type NodeFlags, nodeSettings, stateDirectory } from "./node-options.js";
import { addReplicationRole, describeReplicationRole, makeReplicationRole } from "./replication-role.js";

export interface Adoption {
  readonly settings: Readonly<Record<string, string>>;
  /** What is changed, a line each, in words. */
  readonly changes: readonly string[];
  readonly hba: { readonly file: string; readonly lines: readonly string[] };
  readonly place: Configured;
  readonly isRunning: boolean;
  /** What could not be checked, a line each. */
  readonly remarks: readonly string[];
  /** Recovery refuses WAL of wal_level = minimal: one start in between has to record the new level. */
  readonly mustRecord: boolean;
  /** The role of --replication-user, and the secret of the cluster. */
  readonly makeWhatIsMissing: () => Promise<void>;
}

/** `init` on a database: the first node of a cluster. Works on a server that runs; it has to be restarted then. */
export async function adoptDatabase(flags: NodeFlags, bindir: string, terminal: Terminal): Promise<boolean> {
  await refuseNode(flags);
  if (isStandby(flags.pgdata)) {
    throw new CliError(
      "is-standby",
      `${flags.pgdata} is a standby`,
      "Run init on its primary, and join on this one; or promote it first (pg_ctl promote).",
    );
  }
  const adoption = await planAdoption(flags, bindir, true);
  return carryOut(flags, adoption, [], terminal);
}

/** `join` on a stopped standby of the cluster's database: it follows from where it is. */
export async function adoptStandby(
  flags: NodeFlags,
  bindir: string,
  cluster: { readonly systemIdentifier: string; readonly leaseMs: number },
  terminal: Terminal,
): Promise<boolean> {
  const { pgdata } = flags;
  const { systemIdentifier } = readControlFile(pgdata);
  if (systemIdentifier !== cluster.systemIdentifier) {
    throw new CliError(
      "wrong-system",
      `${pgdata} has system identifier ${systemIdentifier}, the cluster ${cluster.systemIdentifier}: it is no copy of the cluster's database`,
      "Name an empty directory: join copies the primary into it.",
    );
  }
  if (serversIn(pgdata).length > 0) {
    throw new CliError("running", `a server runs in ${pgdata}`, "Stop it first; then run this again.");
  }
  if (!isStandby(pgdata)) {
    throw new CliError(
      "not-a-standby",
      `${pgdata} is not a standby: what it has of its own would be thrown away`,
      "Name an empty directory: join copies the primary into it.",
    );
  }
  const planned = await planAdoption(flags, bindir, false);
  const settings = { ...planned.settings, "pg_replica.failover_timeout_ms": String(cluster.leaseMs) };
  return carryOut(flags, { ...planned, settings }, await formerState(flags), terminal);
}

/** What has to change for this server to be a member. @throws CliError when it can not be one as it is */
async function planAdoption(flags: NodeFlags, bindir: string, bootstrap: boolean): Promise<Adoption> {
  const { pgdata } = flags;
  const place = { pgdata, bindir, configFile: flags.configFile ?? lastConfigFile(pgdata) };
  await requireMajor(place);
  const current = await currentSettings(place);
  requirePort(flags, current);
  requireSocketDirectory(flags, current);
  const problems = checkServerSettings({ ...current, ...flags.set });
  const limits = await lowLimits(place);
  const needed: Record<string, string> = {};
  const changes: string[] = [];
  const change = (name: string, value: string, why: string) => {
    needed[name] = value;
    changes.push(`${name}: ${shown(current[name])} -> ${shown(value)} (${why})`);
  };
  for (const { name, wanted, why } of problems) change(name, wanted, why);
  for (const { name, configured, recorded: least } of limits) {
    if (name in needed && Number(needed[name]) >= least) continue;
    needed[name] = String(least);
    changes.push(`${name}: ${configured} -> ${least} (the server has run with it; a lower value has no effect)`);
  }
  if (Number(current.wal_keep_size) < 512) {
    change("wal_keep_size", "512MB", "a node that joins has no slot between its copy and its start");
  }
  const settings = { ...needed, ...ownSettings(flags, bootstrap) };
  changes.push(
    ...Object.entries(settings)
      .filter(([name]) => !(name in needed))
      .map(([name, value]) => `${name} = ${shown(value)}`),
  );
  const isRunning = serversIn(pgdata).length > 0;
  const local = {
    port: current.port ?? "",
    socketDirectory: current.unix_socket_directories?.split(",")[0]?.trim() ?? "",
  };
  const remarks = bootstrap ? await checkAdvertisedRole(flags, isRunning, local) : [];
  // A standby has the roles of its primary.
  const role = bootstrap ? describeReplicationRole(flags) : null;
  const secret = bootstrap ? describeSecret(flags) : null;
  changes.push(...[role, secret].filter((change) => change !== null));
  const makeWhatIsMissing = async (): Promise<void> => {
    if (secret !== null) makeSecret(flags);
    if (role === null) return;
    const dsn = flags.advertiseDsn ?? "";
    if (isRunning) await addReplicationRole(flags, [dsn, socketDsn(dsn, local)]);
    else await makeReplicationRole(flags, place);
  };
  const hbaFile = resolve(pgdata, current.hba_file ?? "pg_hba.conf");
  const lines = await hbaLines(flags);
  const present = existsSync(hbaFile) ? readFileSync(hbaFile, "utf8").split("\n") : [];
  changes.push(...lines.filter((line) => !present.includes(line)).map((line) => `${hbaFile}: + ${line}`));
  return {
    settings,
    changes,
    hba: { file: hbaFile, lines },
    place,
    isRunning,
    remarks,
    mustRecord: await hasMinimalWal(place),
    makeWhatIsMissing,
  };
}

async function carryOut(
  flags: NodeFlags,
  adoption: Adoption,
  removals: readonly string[],
  terminal: Terminal,
): Promise<boolean> {
  const { pgdata, nodeId } = flags;
  const { isRunning, mustRecord, place } = adoption;
  if (isRunning && mustRecord) {
    throw new CliError(
      "minimal-wal",
      `the server in ${pgdata} runs with wal_level = minimal, and a standby start refuses such WAL`,
      "Stop it first: then this also makes the start in between that records the new level.",
    );
  }
  terminal.print(`${pgdata} can be node ${nodeId}. What changes in its configuration:`);
  for (const line of [...adoption.changes, ...removals]) terminal.print(`  ${line}`);
  const configDirectory = place.configFile === undefined ? pgdata : dirname(place.configFile);
  const main = join(configDirectory, "postgresql.conf");
  terminal.print(`  The settings go into pg_replica.conf beside ${main}, which includes it at its end.`);
  terminal.print("  Every later start is a standby start (standby.signal); pg_replica promotes it.");
  for (const line of adoption.remarks) terminal.print(`  ${line}`);
  if (flags.dryRun === true) return false;
  await confirm(terminal, `make ${pgdata} node ${nodeId}`, flags.yes === true);
  await adoption.makeWhatIsMissing();
  if (removals.length > 0) await rm(stateDirectory(flags), { recursive: true });
  writeNodeConfiguration(pgdata, adoption.settings, configDirectory);
  useOwnArchive(pgdata);
  ensureHbaLines(adoption.hba.file, adoption.hba.lines);
  if (mustRecord) {
    terminal.note("recording wal_level by a start in single-user mode");
    await runSingleUserRecovery(place);
  }
  if (isRunning) terminal.print("The server runs still as it was: stop it, and start it as below.");
  return true;
}

/** A former member's primary has the file, too, for its next start; a copy that was never started has its primary's state. */
function isStandby(pgdata: string): boolean {
  if (!existsSync(join(pgdata, "standby.signal"))) return false;
  return existsSync(join(pgdata, "backup_label")) || readControlFile(pgdata).state.endsWith("recovery");
}

async function refuseNode(flags: NodeFlags): Promise<void> {
  const meta = await readMeta(stateDirectory(flags));
  if (meta === null) return;
  throw new CliError(
    "is-node",
    `${flags.pgdata} is node ${meta.nodeName} of cluster ${meta.clusterId} already`,
    'See pg_replica list. To make a new cluster of these data, see "Point-in-time recovery" in docs/operating/backups.md.',
  );
}

/** A former member comes back as a new one: what it voted and pledged may not come along. */
async function formerState(flags: NodeFlags): Promise<string[]> {
  const directory = stateDirectory(flags);
  if (!existsSync(directory)) return [];
  const staging = join(directory, "staging");
  if (existsSync(staging) && readdirSync(staging).length > 0) {
    throw new CliError(
      "half-rejoined",
      `a rejoin in ${flags.pgdata} is half done`,
      "Let pg_replica prepare finish it first, or name an empty directory.",
    );
  }
  const meta = await readMeta(directory);
  const whose = meta === null ? "" : ` (of node ${meta.nodeName}, member ${meta.raftId})`;
  return [`${directory}${whose} is removed: this node comes as a new member`];
}

async function requireMajor({ pgdata, bindir }: Configured): Promise<void> {
  const data = Number(readFileSync(join(pgdata, "PG_VERSION"), "utf8"));
  const program = await serverMajor(bindir);
  if (data === program) return;
  throw new CliError(
    "wrong-major",
    `${pgdata} is of PostgreSQL ${data}, ${bindir} of ${program}`,
    "Name its programs with --bindir.",
  );
}

const alsoRead = ["port", "hba_file", "unix_socket_directories", "wal_keep_size"] as const;

async function currentSettings(place: Configured): Promise<Record<string, string>> {
  const current: Record<string, string> = {};
  for (const name of [...checkedSettings, ...alsoRead]) {
    // A server that runs does not let this one be computed; the control file has it.
    if (name === "data_checksums") current[name] = readControlFile(place.pgdata).dataChecksums ? "on" : "off";
    else current[name] = await readSetting({ ...place, name });
  }
  return current;
}

/** The port of a server with clients stays what it is. */
function requirePort(flags: NodeFlags, current: Readonly<Record<string, string>>): void {
  if (flags.port === defaultPort || String(flags.port) === current.port) return;
  throw new CliError(
    "other-port",
    `the server's port is ${current.port}, not ${flags.port}`,
    "Leave --port out; to change it too, add --set port=N.",
  );
}

const defaultPort = 5432;

function requireSocketDirectory(flags: NodeFlags, current: Readonly<Record<string, string>>): void {
  const named = flags.set.unix_socket_directories ?? current.unix_socket_directories ?? "";
  const first = named.split(",")[0]?.trim() ?? "";
  if (first.startsWith("/") && !`${resolve(first)}/`.startsWith(`${flags.pgdata}/`)) return;
  throw new CliError(
    "socket-directory",
    `unix_socket_directories is ${shown(named)}: its first entry must be a directory outside of the data directory`,
    "Add --set unix_socket_directories=/var/run/postgresql.",
  );
}

async function hasMinimalWal({ pgdata, bindir }: Configured): Promise<boolean> {
  const lines = await runTool({ bindir, tool: "pg_controldata", args: ["-D", pgdata] });
  return lines.some((line) => /^wal_level setting:\s+minimal/.test(line));
}

/** Only what is pg_replica's own; what PostgreSQL has stays unless it has to change. */
function ownSettings(flags: NodeFlags, bootstrap: boolean): Record<string, string> {
  const own = Object.entries(nodeSettings(flags, bootstrap)).filter(
    ([name, value]) => flags.set[name] !== undefined || (name.startsWith("pg_replica.") && value !== ""),
  );
  return Object.fromEntries(own);
}

function shown(value: string | undefined): string {
  return value === undefined || value === "" ? "(empty)" : value;
}
