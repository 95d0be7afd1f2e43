/** Stops this machine's Patroni, and keeps it from starting again. */
import { existsSync, mkdirSync, renameSync, unlinkSync } from "node:fs";
import { dirname } from "node:path";
import { signalUnlessGone } from "../../postgres/os/processes.js";
import { fsyncDirectory, replaceFileDurably } from "../../storage/durable-file.js";
import { waitUntil } from "../client/wait-until.js";
import { CliError, exitCodes } from "../errors.js";
import { type PatroniProcess, runningPatronis } from "../patroni/process.js";
import type { Takeover } from "../patroni/takeover.js";
import { unitDirectory, writeDropIn } from "./debian-habits.js";
import { queryProgram, runSystemCommand, serverAccount } from "./host.js";
import { formatEnvironment, inheritedEnvironmentFile, recordFile, serverUser } from "./layout.js";
import { hasSystemd } from "./runner.js";
import { unitText } from "./unit-text.js";

type Service = Pick<Takeover, "file" | "unit">;

const stopTimeoutMs = 60_000;
const asideSuffix = ".moved";
/** The properties that list the units which systemd stops together with a unit. */
const dependencies = ["RequiredBy", "RequisiteOf", "BoundBy", "ConsistsOf"];

/** @param file the configuration that the operator has named @throws CliError */
export function findPatroni(file: string | undefined): PatroniProcess & Service {
  const all = runningPatronis();
  const [found, second] = all.filter((patroni) => patroni.file === (file ?? patroni.file));
  const options = all.map((patroni) => `"--from-patroni ${patroni.file}"`).join(" or ");
  if (all.length === 0) throw new CliError("no-patroni", "Patroni is not running on this machine", "Start it first.");
  if (found === undefined) throw new CliError("no-patroni", `no Patroni is running with "${file}"`, `Use ${options}.`);
  if (second !== undefined) throw new CliError("no-patroni", "this machine runs several Patronis", `Use ${options}.`);
  if (found.uid !== serverAccount().uid) {
    const hint = 'See "Moving by hand" in docs/setup/migration.md.';
    throw new CliError("not-movable", `Patroni does not run as user "${serverUser}"`, hint);
  }
  const query = ["show", `--property=Id,MainPID,${dependencies}`, "*.service"];
  const unit = unitOf(found, (hasSystemd() && queryProgram("systemctl", ...query)) || "");
  if (unit !== undefined) return { ...found, unit };
  // The server's user chooses the arguments of its processes, so root renames only a file that the operator has named.
  if (file !== undefined) return found;
  throw new CliError(
    "not-movable",
    "Patroni has no systemd unit of its own, so setup must rename its file to keep it from starting again",
    found.file === "" ? 'See "Moving by hand" in docs/setup/migration.md.' : `Use ${options}.`,
  );
}

/** A unit may start Patroni through a shell. @param listing the output of `systemctl show` @throws CliError */
export function unitOf({ pid, parentPid }: PatroniProcess, listing: string): string | undefined {
  for (const properties of listing.split("\n\n")) {
    const property = (name: string) => new RegExp(`^${name}=(.*)$`, "m").exec(properties)?.[1] ?? "";
    const [unit, mainPid] = [property("Id"), Number(property("MainPID"))];
    if (mainPid !== pid && !(mainPid === parentPid && unit.includes("patroni"))) continue;
    const dependent = dependencies.flatMap((name) => property(name).split(" ")).find((id) => id.endsWith(".service"));
    if (dependent === undefined) return unit;
    const hint = `Run "systemctl edit --full ${dependent}", and remove ${unit} from Requires, Requisite, BindsTo and PartOf.`;
    throw new CliError("not-movable", `${dependent} would stop together with ${unit}`, hint);
  }
  return undefined;
}

export function describeBar({ file, unit }: Service): string {
  return unit === undefined ? `${file} is renamed to ${file}${asideSuffix}` : `${unit} is disabled`;
}

/** Returns the variables that the new service gets. Those of libpq would also redirect the agent's own connections. */
export function keptVariables({ unit, variables }: Takeover): Record<string, string> {
  const isKept = (name: string) => unit !== undefined && !/^PG([A-Z]+$|_REPLICA)/.test(name);
  return Object.fromEntries(Object.entries(variables).filter(([name]) => isKept(name)));
}

/** Leaves a running Patroni alone, and passes its environment on to the new service. Can be repeated. */
export function barPatroni(takeover: Takeover): void {
  const { file, unit } = takeover;
  if (unit === undefined) {
    if (existsSync(file)) renameSync(file, file + asideSuffix);
    fsyncDirectory(dirname(file));
    return;
  }
  // A disabled unit can still be started by another unit, by a package's upgrade, or by hand.
  const text = unitText({ Unit: { ConditionPathExists: `!${recordFile}` } });
  const notice = "# Written by pg_replica setup. Patroni cannot start while this machine is a node of pg_replica.\n";
  writeDropIn(`${unit}.d/pg_replica.conf`, notice + text);
  replaceFileDurably(inheritedEnvironmentFile, formatEnvironment(keptVariables(takeover)));
  const environment = unitText({ Service: { EnvironmentFile: `-${inheritedEnvironmentFile}` } });
  writeDropIn("pg_replica.service.d/patroni.conf", `# Written by pg_replica setup.\n${environment}`);
  fsyncDirectory(unitDirectory);
  runSystemCommand("systemctl", "daemon-reload");
  runSystemCommand("systemctl", "disable", unit);
}

/** A paused Patroni leaves its server running. @throws CliError */
export async function stopPatroni({ file, unit }: Service): Promise<void> {
  const { uid } = serverAccount();
  const running = () => runningPatronis().filter((patroni) => patroni.file === file && patroni.uid === uid);
  if (unit !== undefined) stopUnitAlone(unit);
  for (const { pid } of running()) signalUnlessGone(pid, "SIGTERM");
  if ((await waitUntil(stopTimeoutMs, 50, () => running().length === 0)).kind === "met") return;
  const hint = "Stop it, and run this command again.";
  throw new CliError("timeout", `Patroni did not stop within ${stopTimeoutMs / 1000} s`, hint, exitCodes.failed);
}

/**
 * The server must survive the end of the unit, so that it can be shut down cleanly; a crash would empty its unlogged tables.
 * A unit may kill it on purpose, as a fence. The override is therefore temporary, in case the operator goes back to Patroni.
 */
function stopUnitAlone(unit: string): void {
  // The last drop-in by name wins.
  const path = `/run/systemd/system/${unit}.d/zz-pg_replica.conf`;
  const Service = { KillMode: "process", ExecStop: "", ExecStopPost: "", RuntimeDirectoryPreserve: "yes" };
  mkdirSync(dirname(path), { recursive: true });
  replaceFileDurably(path, unitText({ Service }), 0o644);
  try {
    runSystemCommand("systemctl", "daemon-reload");
    runSystemCommand("systemctl", "stop", unit);
  } finally {
    // systemd forgets it when a unit is next enabled.
    unlinkSync(path);
  }
}
