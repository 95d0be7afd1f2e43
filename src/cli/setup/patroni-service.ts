/** Stops this machine's Patroni, and keeps it from starting again. */
import { existsSync, renameSync } from "node:fs";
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
  const unit = unitOf(found);
  if (unit !== undefined) return { ...found, unit };
  // The server's user chooses the arguments of its processes, so root renames only a file that the operator has named.
  if (file !== undefined) return found;
  throw new CliError(
    "not-movable",
    "Patroni has no systemd unit of its own, so setup must rename its file to keep it from starting again",
    found.file === "" ? 'See "Moving by hand" in docs/setup/migration.md.' : `Use ${options}.`,
  );
}

/** A unit may start Patroni through a shell. */
function unitOf({ pid, parentPid }: PatroniProcess): string | undefined {
  const listing = hasSystemd() ? queryProgram("systemctl", "show", "--property=Id,MainPID", "*.service") : null;
  for (const properties of listing?.split("\n\n") ?? []) {
    const [unit, mainPid] = [/^Id=(.+)$/m, /^MainPID=(\d+)$/m].map((pattern) => pattern.exec(properties)?.[1]);
    if (Number(mainPid) === pid || (Number(mainPid) === parentPid && unit?.includes("patroni"))) return unit;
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
  const text = unitText({
    Unit: { ConditionPathExists: `!${recordFile}` },
    // The server must survive the end of the unit, so that it can be shut down cleanly.
    Service: { KillMode: "process" },
  });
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
  if (unit !== undefined) runSystemCommand("systemctl", "stop", unit);
  for (const { pid } of running()) signalUnlessGone(pid, "SIGTERM");
  if ((await waitUntil(stopTimeoutMs, 50, () => running().length === 0)).kind === "met") return;
  const hint = "Stop it, and run this command again.";
  throw new CliError("timeout", `Patroni did not stop within ${stopTimeoutMs / 1000} s`, hint, exitCodes.failed);
}
