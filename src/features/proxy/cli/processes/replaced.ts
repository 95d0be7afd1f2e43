/** Notices that a package update has replaced a proxy's programs, or libraries that they have loaded. */

import { existsSync, readlinkSync, realpathSync, statSync } from "node:fs";
import { lastingProgram } from "../../../../cli/run.js";
import { unitDirectory } from "../../../../cli/setup/debian-habits.js";
import { mappedCode } from "../../../../postgres/os/mapped-code.js";
import { readFileIfThere } from "../../../../storage/durable-file.js";
import { readKernelFile } from "../../../../storage/limited-read.js";
import type { PoolerProblem } from "../../state/route.js";
import { unitName } from "../directory/files.js";
import { packagedPgbouncer, pgbouncerPid } from "./pgbouncer.js";

/** Lets the package manager install the remaining files. */
const settleMs = 5000;

/** False if the program was only removed, because a restart would then fail. */
export function runsReplacedProgram(pid: number): boolean {
  try {
    const [, path] = /^(.*) \(deleted\)$/.exec(readlinkSync(`/proc/${pid}/exe`)) ?? [];
    return path === undefined ? replacedCode(pid).length > 0 : existsSync(path);
  } catch {
    // It has exited.
    return false;
  }
}

/** True if the unit has changed to our packages' PgBouncer, and the process is still another one. */
export function awaitsPackagedProgram(pid: number, unit: string, packaged = packagedPgbouncer): boolean {
  try {
    return unit.includes(packaged) && readlinkSync(`/proc/${pid}/exe`) !== realpathSync(packaged);
  } catch {
    // It has exited.
    return false;
  }
}

function replacedCode(pid: number): string[] {
  return mappedCode(readKernelFile(`/proc/${pid}/maps`)).flatMap(({ path, isReplaced }) => (isReplaced ? path : []));
}

export class ReplacedPrograms {
  readonly #directory: string;
  readonly #port: number;
  readonly #original = ownFiles();
  #last = { files: this.#original, atMs: 0 };

  constructor(directory: string, port: number) {
    this.#directory = directory;
    this.#port = port;
  }

  /** True if the controller should exit, so that systemd starts the new one. Its clients notice nothing. */
  shouldRestartController(nowMs: number): boolean {
    if (process.env.SYSTEMD_EXEC_PID !== String(process.pid) || nowMs - this.#last.atMs < settleMs) return false;
    const [before, files] = [this.#last.files, ownFiles()];
    this.#last = { files, atMs: nowMs };
    return files !== null && files !== this.#original && files === before;
  }

  /** A restart of PgBouncer disconnects its clients, so the operator chooses the time. */
  problems(): PoolerProblem[] {
    const pending = (program: string, unit: string, effect: string): PoolerProblem => ({
      level: "warning",
      problem: `has a pending restart, because the program of ${program} or one of its libraries was replaced`,
      fix: `Run "systemctl restart ${unit}" on its host. ${effect}`,
    });
    const unit = unitName(this.#port);
    const pid = pgbouncerPid(this.#directory);
    return [
      ...(runsReplacedProgram(pid) ||
      awaitsPackagedProgram(pid, readFileIfThere(`${unitDirectory}/${unit}.service`) ?? "")
        ? [pending("PgBouncer", unit, "Its clients must reconnect.")]
        : []),
      ...(ownFiles() === this.#original
        ? []
        : [pending("its controller", `${unit}-follow`, "Clients stay connected.")]),
    ];
  }
}

/** Identifies the installed Node.js and script, and the libraries that were replaced. Null if a program is missing. */
function ownFiles(): string | null {
  const files = lastingProgram()
    .filter((word) => word.startsWith("/"))
    .map((path) => statSync(path, { throwIfNoEntry: false }));
  if (files.includes(undefined)) return null;
  return [...files.map((file) => `${file?.ino} ${file?.mtimeMs}`), ...replacedCode(process.pid)].join();
}
