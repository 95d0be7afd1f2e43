/** Takes the server from pg_replica's service, and gives it to Debian's tools, to a plain unit or to pg_ctl. */
import { existsSync, mkdirSync } from "node:fs";
import { homedir } from "node:os";
import { dirname, join } from "node:path";
import { debianConfigRoot, isListing, listingDirectory, listingName } from "../../postgres/config/debian-listing.js";
import { dataMajor } from "../../postgres/formats/versions.js";
import { isReady, isServerRunning } from "../../postgres/server/postmaster.js";
import { readFileIfThere, removeFileSync, replaceFileDurably } from "../../storage/durable-file.js";
import { waitUntil } from "../client/wait-until.js";
import { CliError, exitCodes } from "../errors.js";
import { configOption } from "../node/node-options.js";
import { shellCommand } from "../output/shell.js";
import { isRoot } from "../privileges/root.js";
import { debianClusters, debianFile } from "../setup/debian.js";
import { disconnectUnits, hasDebianTools, unitDirectory } from "../setup/debian-habits.js";
import { queryProgram, runSystemCommand, serverAccount } from "../setup/host.js";
import { inheritedEnvironmentFile, serverUser } from "../setup/layout.js";
import type { LocalNode } from "../setup/local-node.js";
import { hasSystemd } from "../setup/runner.js";
import { mountsFile, nodeMounts } from "../setup/service.js";
import { unitCommand, unitText } from "../setup/unit-text.js";
import type { PlainServer } from "./departure.js";
import { inheritedVariables } from "./own-files.js";

const plainUnit = "postgresql-local.service";

/** A cluster that Debian already lists keeps its name, and so does the entry that `setup` has made. @throws CliError */
export function planServer({ pgdata, configFile }: LocalNode, bindir: string): PlainServer {
  if (!isRoot() || !hasDebianTools({ bindir })) {
    const fileDirectory = isRoot() ? serverAccount().home : homedir();
    return { pgdata, bindir, configFile, fileDirectory, debianCluster: null };
  }
  const major = dataMajor(pgdata) ?? 0;
  const listed = debianClusters().find((cluster) => cluster.pgdata === pgdata && cluster.id.startsWith(`${major}/`));
  const debianCluster = listed?.id ?? `${major}/${listingName}`;
  const target = debianFile(debianCluster, "postgresql.conf");
  if (listed === undefined && existsSync(target) && !isListing(listingDirectory(major))) {
    const message = `"${join(debianConfigRoot, debianCluster)}" belongs to another cluster`;
    throw new CliError("bad-directory", message, "Rename that cluster with pg_renamecluster.");
  }
  return { pgdata, bindir, configFile: target, fileDirectory: dirname(target), debianCluster };
}

/** Leaves a server running that something other than pg_replica's service has started. */
export async function stopNode({ pgdata, service, isWitness }: LocalNode): Promise<void> {
  const unit = isWitness ? "pg_replica-witness.service" : "pg_replica.service";
  const isUnit = service?.isUnit ?? (isRoot() && hasSystemd() && isMainProcess(unit, pgdata));
  if (isUnit) runSystemCommand("systemctl", "disable", "--now", unit);
  else await service?.stop();
  if (service === null || !hasSystemd()) return;
  removeFileSync(mountsFile);
  disconnectUnits();
  runSystemCommand("systemctl", "daemon-reload");
}

function isMainProcess(unit: string, pgdata: string): boolean {
  const pid = readFileIfThere(join(pgdata, "postmaster.pid"))?.split("\n")[0];
  return pid !== undefined && queryProgram("systemctl", "show", "--property=MainPID", "--value", unit)?.trim() === pid;
}

export function describeService(server: PlainServer): string {
  if (server.debianCluster !== null) return `Debian's cluster ${server.debianCluster}, started now and at boot`;
  if (isRoot() && hasSystemd()) return `${plainUnit}, started now and at boot`;
  return `started now; to start it at boot, have your service manager run: ${shellCommand(startCommand(server))}`;
}

/** Says what becomes of the variables from Patroni's unit, or returns null if there are none. */
export function describeVariables({ debianCluster }: PlainServer): string | null {
  const names = inheritedVariables().join(", ");
  if (names === "") return null;
  const kept = `${names} from Patroni's unit are kept in ${inheritedEnvironmentFile}`;
  if (debianCluster === null) return kept;
  return `${kept}; if archive_command needs them, copy them to ${debianFile(debianCluster, "environment")} and restart`;
}

function startCommand({ pgdata, bindir, configFile }: PlainServer): string[] {
  const options = dirname(configFile) === pgdata ? [] : ["-o", shellCommand([configOption(configFile)])];
  const command = [join(bindir, "pg_ctl"), "start", "-D", pgdata, "-l", join(pgdata, "server.log"), ...options];
  return isRoot() ? ["runuser", "-u", serverUser, "--", ...command] : command;
}

/** @throws CliError */
export async function startServer(server: PlainServer, timeoutMs: number): Promise<void> {
  const { pgdata, debianCluster } = server;
  if (isRoot() && hasSystemd()) {
    const unit = debianCluster === null ? writePlainUnit(server) : prepareDebianUnit(debianCluster, pgdata);
    runSystemCommand("systemctl", "daemon-reload");
    // postgresql.service starts every Debian cluster whose start.conf says "auto".
    if (debianCluster === null || queryProgram("systemctl", "is-enabled", "postgresql.service") === null)
      runSystemCommand("systemctl", "enable", unit);
    if (!isServerRunning(pgdata)) runSystemCommand("systemctl", "start", unit);
  } else if (!isServerRunning(pgdata)) {
    const [program = "", ...args] =
      debianCluster === null ? startCommand(server) : ["pg_ctlcluster", ...debianCluster.split("/"), "start"];
    runSystemCommand(program, ...args);
  }
  if ((await waitUntil(timeoutMs, 100, () => isReady(pgdata))).kind === "met") return;
  const message = `the server did not accept connections within ${timeoutMs / 1000} s`;
  throw new CliError("timeout", message, "See its log, and run this command again.", exitCodes.failed);
}

/** Debian's unit waits only for the volume of its usual data directory. */
function prepareDebianUnit(cluster: string, pgdata: string): string {
  const unit = `postgresql@${cluster.replace("/", "-")}.service`;
  const directory = join(unitDirectory, `${unit}.d`);
  const mounts = nodeMounts(pgdata) ?? [];
  if (mounts.some((path) => !path.startsWith(`"/var/lib/postgresql/${cluster}`))) {
    mkdirSync(directory, { recursive: true });
    replaceFileDurably(join(directory, "volumes.conf"), unitText({ Unit: { RequiresMountsFor: mounts } }), 0o644);
  }
  return unit;
}

function writePlainUnit({ pgdata, bindir, configFile }: PlainServer): string {
  const text = unitText({
    Unit: { Description: "PostgreSQL", After: "network.target", RequiresMountsFor: nodeMounts(pgdata) ?? [] },
    Service: {
      User: serverUser,
      ...(inheritedVariables().length > 0 && { EnvironmentFile: `-${inheritedEnvironmentFile}` }),
      ExecStart: unitCommand([join(bindir, "postgres"), "-D", pgdata, configOption(configFile)]),
      ExecReload: "/bin/sh -c 'kill -HUP $MAINPID'",
      KillMode: "mixed",
      KillSignal: "SIGINT",
      TimeoutStopSec: "infinity",
    },
    Install: { WantedBy: "multi-user.target" },
  });
  replaceFileDurably(join(unitDirectory, plainUnit), text, 0o644);
  return plainUnit;
}
