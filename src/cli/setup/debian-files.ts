/** Makes Debian's tools show this node, and either act on it safely or say what to use. Runs as the server's user. */
import { appendFileSync, existsSync, lstatSync, mkdirSync, readlinkSync, symlinkSync, unlinkSync } from "node:fs";
import { dirname, join } from "node:path";
import {
  debianConfigRoot,
  isListing,
  listingDirectory,
  listingMarker,
  refreshListing,
  refusalStart,
} from "../../postgres/config/debian-listing.js";
import { isThere } from "../../postgres/directory/entries.js";
import { appendLines, changeSettingsFile, editRawFile, splitLines } from "../../postgres/formats/config-file.js";
import { dataMajor } from "../../postgres/formats/versions.js";
import { readFileIfThere, removeFileSync, replaceFileDurably } from "../../storage/durable-file.js";
import type { Terminal } from "../output/terminal.js";
import { debianClusters, debianFile, isUnused, setStartMode, startModeMarker } from "./debian.js";
import { runSystemCommand } from "./host.js";
import type { Plan } from "./layout.js";

const logDirectory = "/var/log/postgresql";
/** A link, which logrotate leaves alone. */
const logLink = `${logDirectory}/pg_replica.log`;

export interface Advice {
  /** What `logLink` leads to: the log, or a note that says where it is. */
  readonly logFile: string;
  readonly logCommand: string;
  readonly stopCommand: string;
}

export async function writeDebianFiles(plan: Plan, advice: Advice, terminal: Terminal): Promise<void> {
  const adopted = plan.adopt ? plan.debianCluster : undefined;
  if (plan.debianCluster !== undefined && !isThere(logLink)) pointToLog(plan.debianCluster, advice);
  if (existsSync(logDirectory)) link(advice.logFile, logLink);
  const directory = adopted === undefined ? await createListing(plan) : join(debianConfigRoot, adopted);
  if (!isThere(join(directory, "log"))) symlinkSync(logLink, join(directory, "log"));
  addRefusal(join(directory, "pg_ctl.conf"), advice);
  // A start in the foreground reads only this file, and would take the entry for the server's configuration.
  if (adopted === undefined) addRefusal(join(directory, "environment"), advice);
  // Unlike "disabled", this lets pg_ctlcluster reload the server, and pass a start or restart on to systemd.
  setStartMode(directory, "manual");
  if (plan.debianCluster !== undefined && !plan.adopt) setAside(plan.debianCluster, plan.port, terminal);
}

/** Undoes `writeDebianFiles` for a cluster that Debian's tools are going to run. */
export function releaseDebianCluster(id: string): void {
  const directory = join(debianConfigRoot, id);
  const withoutRefusal = (text: string | null) =>
    splitLines(text ?? "")
      .filter((line) => !line.startsWith(refusalStart))
      .join("");
  for (const file of ["pg_ctl.conf", "environment"].map((name) => join(directory, name)).filter(existsSync))
    editRawFile(file, withoutRefusal);
  const log = join(directory, "log");
  if (isLink(log) && readlinkSync(log) === logLink) unlinkSync(log);
  if (isLink(logLink)) unlinkSync(logLink);
  replaceFileDurably(debianFile(id, "start.conf"), "auto\n", 0o644);
}

function isLink(path: string): boolean {
  return lstatSync(path, { throwIfNoEntry: false })?.isSymbolicLink() === true;
}

async function createListing({ pgdata, configFile = join(pgdata, "postgresql.conf") }: Plan): Promise<string> {
  const major = dataMajor(pgdata);
  if (major === null) throw new Error(`"${pgdata}" contains no database yet`);
  await refreshListing({ pgdata, configFile }, major);
  const directory = listingDirectory(major);
  const file = join(directory, "postgresql.conf");
  if (existsSync(file) && !isListing(directory)) throw new Error(`"${directory}" belongs to another cluster`);
  if (!existsSync(file)) {
    mkdirSync(directory, { recursive: true });
    // Without this file, Debian would start the entry as a cluster of its own.
    setStartMode(directory, "disabled");
    const advice = `# Use "pg_replica config set" and "pg_replica config allow", or edit the files in ${dirname(configFile)}.`;
    replaceFileDurably(file, `${listingMarker}\n${advice}\n`, 0o644);
  }
  changeSettingsFile(file, { data_directory: pgdata });
  await refreshListing({ pgdata, configFile }, major);
  return directory;
}

/**
 * pg_ctlcluster has no hooks, but it quotes a line that it cannot parse and gives up. Otherwise it would stop a server that
 * the service restarts at once, while pg_dropcluster and pg_upgradecluster went on to work on its files.
 */
function addRefusal(file: string, { stopCommand }: Advice): void {
  if (!existsSync(file)) replaceFileDurably(file, "", 0o644);
  const line = `${refusalStart} To stop it, run "${stopCommand}". Use "pg_replica restart" to restart it, and "pg_replica upgrade" for a major upgrade.`;
  editRawFile(file, (text) => (text?.includes(refusalStart) ? text : appendLines(text ?? "", [line])));
}

function link(target: string, path: string): void {
  if (lstatSync(path, { throwIfNoEntry: false })?.isSymbolicLink() === false) return;
  removeFileSync(path);
  symlinkSync(target, path);
}

/** The cluster's old log would end with a shutdown, as if the server were down. */
function pointToLog(id: string, { logCommand }: Advice): void {
  const file = `${logDirectory}/postgresql-${id.replace("/", "-")}.log`;
  const marker = debianFile(id, "start.conf");
  if (!existsSync(file) || !readFileIfThere(marker)?.includes(startModeMarker)) return;
  appendFileSync(file, `pg_replica now runs the server on this cluster's port. For its log, run "${logCommand}".\n`);
}

/** Where the configuration of an empty cluster goes. Debian's tools do not look there. */
export function setAsideDirectory(id: string): string {
  return join(debianConfigRoot, `${id.replace("/", "-")}.unused`);
}

/** Leaves the cluster alone if it has been put to use since an earlier run of setup stopped it. */
function setAside(id: string, port: number, terminal: Terminal): void {
  const cluster = debianClusters().find((cluster) => cluster.id === id);
  if (cluster === undefined || cluster.isRunning || cluster.port !== port || !isUnused(cluster)) return;
  if (readFileIfThere(debianFile(id, "start.conf")) !== `${startModeMarker}\nmanual\n`) return;
  if (existsSync(setAsideDirectory(id))) return;
  // An overlay file system cannot rename a directory of its image.
  runSystemCommand("mv", "-T", join(debianConfigRoot, id), setAsideDirectory(id));
  terminal.note(`moved the configuration of Debian's empty cluster ${id} to ${setAsideDirectory(id)}`);
}
