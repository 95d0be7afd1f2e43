/** `install-extension`: builds the C sources that the npm package carries, and installs them with the agent. */

import { spawnSync } from "node:child_process";
import { accessSync, constants, cpSync, existsSync, mkdtempSync, realpathSync } from "node:fs";
import { availableParallelism, tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { newestMajor, oldestMajor } from "../../postgres/formats/versions.js";
import { usableWorkingDirectory } from "../../postgres/os/working-directory.js";
import { isSystemRuntime } from "../../postgres/server/runtime.js";
import { removeTreeSync } from "../../storage/deletion.js";
import { CliError, exitCodes } from "../errors.js";
import { findBindir } from "../node/bindir.js";
import type { Terminal } from "../output/terminal.js";
import { standalone, version } from "../run.js";

export interface InstallFlags {
  readonly pgConfig?: string;
  readonly units?: boolean;
  readonly dryRun?: boolean;
}

const sources = [
  "Makefile",
  "dist/pg_replica.mjs",
  "dist/launcher.cjs",
  "dist/agent",
  "extension",
  "packaging/move-functions.sh",
  "packaging/systemd",
  "scripts/bundle/copy-runtime.mjs",
];
const unitDirectory = "/usr/local/lib/systemd/system";

export function installExtension(flags: InstallFlags, terminal: Terminal): void {
  const root = packageRoot();
  const { major, bindir, pkglibdir, sharedir } = checkToolchain(flags.pgConfig || defaultPgConfig());
  const directories = [bindir, pkglibdir, sharedir, ...(flags.units ? [unitDirectory] : [])];
  const runtime = dirname(dirname(process.execPath));
  const copy = isSystemRuntime(process.execPath) ? "" : `, with a copy of Node.js ${process.version},`;
  const what = `pg_replica ${version} for PostgreSQL ${major}${copy}`;
  if (flags.dryRun) {
    terminal.print(`would do: install ${what} in ${directories.join(", ")}`);
    return;
  }
  for (const directory of directories) checkWritable(directory);

  // The package's own directory may be read-only, or contain objects built for another server.
  const work = mkdtempSync(join(tmpdir(), "pg_replica-build-"));
  const make = (args: readonly string[], failure: string, hint: string) => {
    const { status } = spawnSync("make", ["-s", `PG_CONFIG=${join(bindir, "pg_config")}`, ...args], {
      cwd: work,
      stdio: ["ignore", "ignore", "inherit"],
    });
    if (status !== 0) throw new CliError("make-failed", failure, hint, exitCodes.failed);
  };
  try {
    const filter = (path: string) => !/\.(o|so|bc)$|\/pg_replica_(libpq|supervise)$/.test(path);
    for (const path of sources) cpSync(join(root, path), join(work, path), { recursive: true, filter });
    terminal.note(`building the extension for PostgreSQL ${major}`);
    make([`-j${availableParallelism()}`, "extension"], "could not build the extension", toolchainHint(major));
    make(
      ["install", `NODE_RUNTIME=${runtime}`, ...(flags.units ? ["install-units", `UNIT_DIR=${unitDirectory}`] : [])],
      "could not install the extension",
      "Correct the problem shown above and run the command again.",
    );
  } finally {
    removeTreeSync(work, "own");
  }
  terminal.print(`installed ${what} in ${directories.join(", ")}`);
  terminal.print(`Try it with: ${join(bindir, "pg_replica")} demo --failover`);
}

function packageRoot(): string {
  const root = dirname(dirname(realpathSync(standalone ? process.execPath : (process.argv[1] ?? ""))));
  if (sources.every((path) => existsSync(join(root, path)))) return root;
  throw new CliError(
    "no-sources",
    "this copy of pg_replica does not include the extension's sources",
    "The .deb and .rpm packages and make install already install the extension. Otherwise, run the pg_replica that npm installed.",
  );
}

/** Prefers the server that the other commands use. Debian's /usr/bin/pg_config may describe another version. */
function defaultPgConfig(): string {
  try {
    return join(findBindir(undefined), "pg_config");
  } catch {
    return "pg_config";
  }
}

function checkWritable(directory: string): void {
  let existing = directory;
  while (!existsSync(existing)) existing = dirname(existing);
  try {
    accessSync(existing, constants.W_OK);
  } catch {
    throw new CliError(
      "not-writable",
      `this user cannot write to "${directory}"`,
      'Run the command as root, for example with: sudo env "PATH=$PATH" pg_replica install-extension',
    );
  }
}

interface BuildTarget {
  readonly major: number;
  readonly bindir: string;
  readonly pkglibdir: string;
  readonly sharedir: string;
}

/** @throws CliError that lists every missing prerequisite */
function checkToolchain(pgConfig: string): BuildTarget {
  const setting = (name: string) => outputOf(pgConfig, [`--${name}`]) ?? "";
  const major = Number(/^PostgreSQL (\d+)/.exec(setting("version"))?.[1]);
  if (Number.isNaN(major)) {
    throw new CliError(
      "no-pg-config",
      `could not get the PostgreSQL version from "${pgConfig}"`,
      "Install PostgreSQL with its server headers, or give the path of its pg_config with --pg-config.",
    );
  }
  if (major < oldestMajor || major > newestMajor) {
    throw new CliError(
      "unsupported-server",
      `PostgreSQL ${major} is not supported`,
      `Select a version from ${oldestMajor} to ${newestMajor} with --pg-config.`,
    );
  }
  const [compiler = ""] = (process.env.CC || setting("cc") || "cc").split(" ");
  const missing = ["make", compiler].filter((program) => outputOf(program, ["--version"]) === null);
  if (!existsSync(join(setting("includedir-server"), "postgres.h"))) missing.push("the server headers");
  if (!existsSync(join(setting("includedir"), "libpq-fe.h"))) missing.push("the libpq headers");
  if (missing.length > 0) {
    const message = `cannot build for PostgreSQL ${major} without ${missing.join(", ")}`;
    throw new CliError("no-toolchain", message, toolchainHint(major));
  }
  return { major, bindir: setting("bindir"), pkglibdir: setting("pkglibdir"), sharedir: setting("sharedir") };
}

function toolchainHint(major: number): string {
  const command = existsSync("/etc/debian_version")
    ? `apt-get install gcc make postgresql-server-dev-${major} libkrb5-dev libssl-dev`
    : `dnf install gcc make redhat-rpm-config postgresql${major}-devel krb5-devel openssl-devel`;
  return `Install the build tools with "${command}". CC selects another compiler.`;
}

function outputOf(program: string, args: readonly string[]): string | null {
  const { status, stdout } = spawnSync(program, args, { encoding: "utf8", cwd: usableWorkingDirectory() });
  return status === 0 ? stdout.trim() : null;
}
