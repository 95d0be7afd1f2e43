/**
 * Adopts an existing data directory: a primary becomes the first node (`init`), and a standby becomes another node (`join`).
 * The whole plan is checked and shown before anything is changed.
 */

import { existsSync, readdirSync, statSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { hidden, isSensitive } from "../../control/config/secrets.js";
import { type InheritedList, listToInherit } from "../../control/durability/inherited-list.js";
import { describeError } from "../../control/errors.js";
import { isUserSlot } from "../../control/retention/slot-rules.js";
import { describeConninfo } from "../../postgres/client/conninfo.js";
import {
  type Configured,
  checkedSettings,
  checkServerSettings,
  ensureHbaLines,
  lastConfigFile,
  readOwnSetting,
  readSetting,
  useOwnArchive,
  withHbaLines,
  writeNodeConfiguration,
} from "../../postgres/config/settings.js";
import { lowLimits } from "../../postgres/config/standby-limits.js";
import { commandLineSettings, parseBytes, parseList, readStartSettings } from "../../postgres/config/start-settings.js";
import { readRawFile } from "../../postgres/formats/config-file.js";
import { readControlFile } from "../../postgres/formats/control-file.js";
import { serversIn } from "../../postgres/os/processes.js";
import { lostWithState } from "../../postgres/prepare/consent.js";
import { noteAdoption } from "../../postgres/server/primary-start.js";
import { runSingleUserRecovery, runTool } from "../../postgres/server/tools.js";
import { readFileIfThere } from "../../storage/durable-file.js";
import { readMeta } from "../../storage/index.js";
import { readTextSync } from "../../storage/limited-read.js";
import { ownEntries } from "../../storage/own-entries.js";
import { CliError } from "../errors.js";
import { confirm, type Terminal } from "../output/terminal.js";
import { carriedFromCommandLine, checkDormantRules } from "./adopt-access.js";
import { checkAdvertisedRole, socketDsn } from "./adopt-role.js";
import { findSlotCopies, noteSlotCopies } from "./adopt-slots.js";
import { describeInheritedList, findInheritedList, listSetting, writeInheritedList } from "./adopt-sync.js";
import { describeSecret, makeSecret } from "./cluster-secret.js";
import { deleteStateOfFormerMember, type StatePlace, stateDirectories } from "./delete-state.js";
import { isStandby, requirePromotable } from "./first-node.js";
import { hbaLines, type NodeFlags, nodeSettings, requireSocketDirectory, stateDirectory } from "./node-options.js";
import { requireValidSettings, requireWritableFile, serverMajor } from "./preconditions.js";
import { addReplicationRole, makeReplicationRole, planReplicationRole } from "./replication-role.js";

export interface Adoption {
  readonly settings: Readonly<Record<string, string>>;
  /** The primary's synchronous standbys, for which commits keep waiting. */
  readonly inherited: InheritedList | null;
  /** One line of description for each change. */
  readonly changes: readonly string[];
  readonly hba: { readonly file: string; readonly lines: readonly string[] };
  readonly place: Configured;
  readonly isRunning: boolean;
  /** Warnings, and checks that could not be run. */
  readonly remarks: readonly string[];
  /** Recovery rejects WAL written with wal_level = minimal, so a single-user start must first record the new level. */
  readonly mustRecord: boolean;
  /** Creates the replication role and the cluster secret. */
  readonly makeWhatIsMissing: () => Promise<void>;
}

/** Makes an existing primary the first node of a cluster. A running server must be restarted afterwards. */
export async function adoptDatabase(flags: NodeFlags, bindir: string, terminal: Terminal): Promise<boolean> {
  await refuseNode(flags);
  await requirePromotable({ pgdata: flags.pgdata, bindir, configFile: flags.configFile }, flags.set);
  const adoption = await planAdoption(flags, bindir, true, terminal);
  const isAdopted = await carryOut(flags, adoption, [], terminal);
  if (isAdopted) noteAdoption(stateDirectory(flags));
  return isAdopted;
}

/** Makes a stopped standby of the cluster's database a member, without copying any data. */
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
      `"${pgdata}" is not a copy of the cluster's database: its system identifier is ${systemIdentifier}, not ${cluster.systemIdentifier}`,
      "Specify an empty directory to clone the primary.",
    );
  }
  if (serversIn(pgdata).length > 0) {
    throw new CliError("running", `a server is running in "${pgdata}"`, "Stop it first.");
  }
  if (!isStandby(pgdata)) {
    throw new CliError(
      "not-a-standby",
      `"${pgdata}" is not a standby, so joining could discard its transactions`,
      "Specify an empty directory to clone the primary.",
    );
  }
  const planned = await planAdoption(flags, bindir, false, terminal);
  const settings = { ...planned.settings, "pg_replica.failover_timeout_ms": String(cluster.leaseMs) };
  const copies = findSlotCopies(statePlace(flags));
  const isAdopted = await carryOut(flags, { ...planned, settings }, await formerState(flags), terminal);
  if (isAdopted) await noteSlotCopies(stateDirectory(flags), copies);
  return isAdopted;
}

/**
 * Completes the options with the configuration file and the state directory that the server already uses.
 * @throws CliError if PostgreSQL cannot read the configuration
 */
export async function withExistingPaths<T extends NodeFlags>(flags: T, bindir: string): Promise<T> {
  const { pgdata } = flags;
  const place = { pgdata, bindir, configFile: flags.configFile ?? lastConfigFile(pgdata) };
  await requireMajor(place);
  const file = configFileOf(place);
  await readSetting({ ...place, name: "port" }).catch((error: unknown) => {
    throw unreadableConfiguration(file, error);
  });
  const stateDir = await readOwnSetting({ ...place, name: "pg_replica.state_dir" });
  const set = stateDir === "" ? flags.set : { "pg_replica.state_dir": stateDir, ...flags.set };
  return { ...flags, configFile: place.configFile, set };
}

function configFileOf({ pgdata, configFile }: Configured): string {
  return configFile ?? join(pgdata, "postgresql.conf");
}

function unreadableConfiguration(file: string, error: unknown): CliError {
  const problem = `PostgreSQL cannot load "${file}"`;
  if (!statSync(file, { throwIfNoEntry: false })?.isFile()) {
    return new CliError("bad-config", `${problem}: no such file`, "Specify postgresql.conf with --config-file.");
  }
  if (/^(?:\xEF\xBB\xBF|\xFF\xFE|\xFE\xFF)/.test(readRawFile(file) ?? "")) {
    return new CliError("bad-config", `${problem}: it begins with a byte order mark`, "Save it as UTF-8 without one.");
  }
  return new CliError("bad-config", `${problem}: ${describeError(error)}`, "Correct the file and try again.");
}

/** The two guards, and the slots of four other members. */
const ownSlots = 6;

/** Returns the settings to write, and a description of each. Settings that already suit a member are left alone. */
async function planSettings(
  flags: NodeFlags,
  place: Configured,
  current: Readonly<Record<string, string>>,
  written: ReadonlyMap<string, string>,
  bootstrap: boolean,
) {
  const own = ownSettings(flags, bootstrap);
  const carried = flags.hasNoFormerClients ? {} : carriedFromCommandLine(place.pgdata);
  const needed = new Map(checkServerSettings({ ...current, ...carried }).map((problem) => [problem.name, problem]));
  for (const [name, wanted] of Object.entries(carried)) {
    const value = written.get(name) ?? "";
    if (value === wanted || needed.has(name)) continue;
    needed.set(name, { name, value, wanted, why: "it was on the server's command line" });
  }
  for (const { name, configured, recorded } of await lowLimits(place)) {
    if (Number(needed.get(name)?.wanted) >= recorded) continue;
    needed.set(name, {
      name,
      value: String(configured),
      wanted: String(recorded),
      why: "recovery requires the value that the server last used",
    });
  }
  const slots = ownSlots + readdirSync(join(place.pgdata, "pg_replslot")).filter(isUserSlot).length;
  if (Number(needed.get("max_replication_slots")?.wanted ?? current.max_replication_slots) < slots) {
    const [name, why] = ["max_replication_slots", "the members need slots beside the existing ones"];
    needed.set(name, { name, value: current[name] ?? "", wanted: String(slots), why });
  }
  if (parseBytes(carried.wal_keep_size ?? current.wal_keep_size ?? "", 2 ** 20) < 512 * 2 ** 20) {
    const [name, why] = ["wal_keep_size", "a joining node has no slot until it starts"];
    needed.set(name, { name, value: `${current.wal_keep_size}MB`, wanted: "512MB", why });
  }
  // Patroni writes these to postgresql.conf, from where they would take effect again after ALTER SYSTEM RESET ALL.
  const { values, locations } = await readStartSettings({ ...place, configFile: configFileOf(place) });
  for (const name of ["primary_conninfo", "primary_slot_name"]) {
    if (!values.get(name) || locations.get(name)?.includes("postgresql.auto.conf")) continue;
    needed.set(name, { name, value: "(set)", wanted: "", why: "pg_replica chooses the upstream server" });
  }
  const inherited = bootstrap ? await findInheritedList(place, own) : null;
  if (inherited !== null) {
    needed.delete(listSetting);
    delete own[listSetting];
  } else if (!bootstrap && listToInherit(current[listSetting] ?? "") !== null) {
    const why = "it would apply after a promotion, when pg_replica chooses the standbys";
    needed.set(listSetting, { name: listSetting, value: current[listSetting] ?? "", wanted: "", why });
  }
  const required = [...needed.values()].filter(({ name }) => !(name in own));
  const describe = ([name, value]: [string, string]) =>
    (current[name] ?? value) === value
      ? `${name} = ${shownSetting(name, value)}`
      : `${name}: ${shownSetting(name, current[name])} -> ${shownSetting(name, value)}`;
  return {
    settings: { ...Object.fromEntries(required.map(({ name, wanted }) => [name, wanted])), ...own },
    inherited,
    changes: [
      ...(inherited === null ? [] : [describeInheritedList(inherited)]),
      ...required.map(
        ({ name, value, wanted, why }) =>
          `${name}: ${shownSetting(name, value)} -> ${shownSetting(name, wanted)} (${why})`,
      ),
      ...Object.entries(own).map(describe),
    ],
  };
}

function givenOnCommandLine({ pgdata }: Configured): Array<[string, string]> {
  const given = commandLineSettings(readFileIfThere(join(pgdata, "postmaster.opts")) ?? "");
  return given.filter(([name]) => name !== "config_file");
}

/** Returns what the files say about the settings on the server's last command line. Reading each costs a process. */
async function writtenValues(place: Configured, known: Readonly<Record<string, string>>): Promise<Map<string, string>> {
  const read = async ([name]: [string, string]) =>
    [name, known[name] ?? (await readOwnSetting({ ...place, name }))] as const;
  return new Map(await Promise.all(givenOnCommandLine(place).map(read)));
}

/** Warns about the settings on the server's last command line that are not carried. */
function commandLineWarnings(
  place: Configured,
  written: ReadonlyMap<string, string>,
  settings: Readonly<Record<string, string>>,
): string[] {
  return givenOnCommandLine(place)
    .filter(([name, value]) => !(name in settings) && written.get(name) !== value)
    .map(([name]) => `warning: ${name} was set on the server's command line; repeat it with --set to keep it`);
}

/** Returns the entries that the file lacks. @throws CliError if they cannot be added */
async function newHbaLines(file: string, lines: readonly string[]): Promise<string[]> {
  await requireWritableFile(file);
  try {
    const text = readFileIfThere(file) ?? "";
    withHbaLines(text, lines);
    const present = text.split(/\r?\n/);
    return lines.filter((line) => !present.includes(line));
  } catch (error) {
    throw new CliError(
      "bad-config",
      `cannot update "${file}": ${describeError(error)}`,
      "Correct the file and try again.",
    );
  }
}

/** @throws CliError if the server cannot become a member */
export async function planAdoption(
  flags: NodeFlags,
  bindir: string,
  bootstrap: boolean,
  terminal: Terminal,
): Promise<Adoption> {
  const { pgdata, configFile } = flags;
  const place = { pgdata, bindir, configFile };
  const current = await currentSettings(place);
  requirePort(flags, current);
  requireSocketDirectory(flags.set.unix_socket_directories ?? current.unix_socket_directories ?? "", pgdata);
  const written = await writtenValues(place, current);
  const { settings, inherited, changes } = await planSettings(flags, place, current, written, bootstrap);
  const baseFiles = [configFileOf(place), join(pgdata, "postgresql.auto.conf")];
  for (const file of [...baseFiles, join(dirname(configFileOf(place)), "pg_replica.conf")])
    await requireWritableFile(file);
  await requireValidSettings(
    flags,
    { bindir, settings: { port: current.port ?? "", ...settings }, baseFiles },
    terminal,
  );
  const isRunning = serversIn(pgdata).length > 0;
  const local = {
    port: current.port ?? "",
    socketDirectory: parseList(current.unix_socket_directories ?? "")[0] ?? "",
  };
  const remarks = bootstrap ? await checkAdvertisedRole(flags, isRunning, local) : [];
  remarks.push(...commandLineWarnings(place, written, { ...settings, ...(inherited && { [listSetting]: "" }) }));
  // A standby has the roles of its primary.
  const role = bootstrap ? planReplicationRole(flags) : null;
  const secret = bootstrap ? describeSecret(flags) : null;
  changes.push(...[role, secret].filter((change) => change !== null));
  const makeWhatIsMissing = async (): Promise<void> => {
    if (secret !== null) makeSecret(flags);
    if (role === null) return;
    const dsn = flags.advertiseDsn ?? "";
    if (isRunning) await addReplicationRole(flags, [dsn, socketDsn(dsn, local)]);
    else await makeReplicationRole(flags, place);
  };
  const hbaFile = resolve(pgdata, settings.hba_file ?? current.hba_file ?? "pg_hba.conf");
  const lines = await hbaLines(flags);
  changes.push(...(await newHbaLines(hbaFile, lines)).map((line) => `${hbaFile}: + ${line}`));
  if (!flags.hasNoFormerClients) remarks.push(...(await checkDormantRules(place, ownSettings(flags, bootstrap))));
  return {
    settings,
    inherited,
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
      `cannot adopt "${pgdata}" while it is running with wal_level = minimal`,
      "Stop the server and try again.",
    );
  }
  terminal.print(`Adopting ${pgdata} as node ${nodeId} makes these changes:`);
  for (const line of [...adoption.changes, ...removals]) terminal.print(`  ${line}`);
  terminal.print(`  The settings go into pg_replica.conf, which is included at the end of ${configFileOf(place)}.`);
  terminal.print("  From its next start, the server accepts writes only while pg_replica makes it the primary.");
  for (const line of adoption.remarks) terminal.print(`  ${line}`);
  if (flags.dryRun === true) return false;
  await confirm(terminal, `adopt ${pgdata} as node ${nodeId}`, flags.yes === true);
  await adoption.makeWhatIsMissing();
  if (removals.length > 0) deleteStateOfFormerMember(statePlace(flags));
  if (adoption.inherited !== null) writeInheritedList(place, adoption.inherited);
  writeNodeConfiguration(pgdata, adoption.settings, place.configFile);
  useOwnArchive(pgdata);
  ensureHbaLines(adoption.hba.file, adoption.hba.lines);
  if (mustRecord) {
    terminal.note("starting the server in single-user mode to record wal_level");
    await runSingleUserRecovery(place);
  }
  if (isRunning)
    terminal.print("The server is still running with its old settings. Stop it, then start it as shown below.");
  return true;
}

async function refuseNode(flags: NodeFlags): Promise<void> {
  const meta = await readMeta(stateDirectory(flags));
  if (meta === null) return;
  throw new CliError(
    "is-node",
    `"${flags.pgdata}" is already node "${meta.nodeName}" of cluster ${meta.clusterId}`,
    'See pg_replica list. To create a new cluster from its data, see "Point-in-time recovery" in docs/operating/archiving.md.',
  );
}

/** A former member rejoins with a new identity, so its votes and pledges must be discarded. */
async function formerState(flags: NodeFlags): Promise<string[]> {
  const directory = stateDirectory(flags);
  if (ownEntries(directory).length === 0) return [];
  const staging = join(directory, "staging");
  if (existsSync(staging) && readdirSync(staging).length > 0) {
    throw new CliError(
      "half-rejoined",
      `"${flags.pgdata}" has an unfinished rejoin`,
      "Run pg_replica prepare to finish it, or specify an empty directory.",
    );
  }
  const meta = await readMeta(directory);
  const whose = meta === null ? "" : ` (of node ${meta.nodeName}, member ${meta.raftId})`;
  const lost = stateDirectories(statePlace(flags)).flatMap(lostWithState);
  return [
    `the state in ${directory}${whose} is removed: this node joins as a new member`,
    ...lost.map((what) => `${what} is deleted with it`),
  ];
}

function statePlace(flags: NodeFlags): StatePlace {
  return { pgdata: flags.pgdata, stateDir: stateDirectory(flags) };
}

async function requireMajor({ pgdata, bindir }: Configured): Promise<void> {
  const data = Number(readTextSync(join(pgdata, "PG_VERSION")));
  const program = await serverMajor(bindir);
  if (data === program) return;
  throw new CliError(
    "wrong-major",
    `"${pgdata}" was initialized by PostgreSQL ${data}, but "${bindir}" contains version ${program}`,
    `Specify the executables of version ${data} with --bindir.`,
  );
}

const alsoRead = ["port", "hba_file", "unix_socket_directories", "wal_keep_size"] as const;

async function currentSettings(place: Configured): Promise<Record<string, string>> {
  const read = async (name: string) => {
    // postgres -C cannot report data_checksums while the server is running.
    if (name === "data_checksums") return readControlFile(place.pgdata).dataChecksums ? "on" : "off";
    return readSetting({ ...place, name });
  };
  const entries = [...checkedSettings, ...alsoRead].map(async (name) => [name, await read(name)] as const);
  return Object.fromEntries(await Promise.all(entries));
}

/** Changing the port would cut off existing clients, so it must be requested with --set. */
function requirePort(flags: NodeFlags, current: Readonly<Record<string, string>>): void {
  if (flags.port === defaultPort || [current.port, flags.set.port].includes(String(flags.port))) return;
  throw new CliError(
    "other-port",
    `the server's port is ${current.port}, not ${flags.port}`,
    "Omit --port, or use --set port=N to change it.",
  );
}

const defaultPort = 5432;

async function hasMinimalWal({ pgdata, bindir }: Configured): Promise<boolean> {
  const lines = await runTool({ bindir, tool: "pg_controldata", args: ["-D", pgdata] });
  return lines.some((line) => /^wal_level setting:\s+minimal/.test(line));
}

/** Returns pg_replica's own settings and those that the operator specified. */
function ownSettings(flags: NodeFlags, bootstrap: boolean): Record<string, string> {
  const own = Object.entries(nodeSettings(flags, bootstrap)).filter(
    ([name, value]) => flags.set[name] !== undefined || (name.startsWith("pg_replica.") && value !== ""),
  );
  const listen = flags.listenAddresses === "*" ? {} : { listen_addresses: flags.listenAddresses };
  return { ...listen, ...Object.fromEntries(own) };
}

function shownSetting(name: string, value = ""): string {
  if (name === "pg_replica.advertise_dsn") return shown(describeConninfo(value));
  return value !== "" && isSensitive(name, value) ? hidden : shown(value);
}

function shown(value: string | undefined): string {
  return value === undefined || value === "" ? "(empty)" : value;
}
