/** Finds what would make a server start fail even though its configuration files parse. */
import { realpath, stat } from "node:fs/promises";
import { createServer, isIP } from "node:net";
import { basename, dirname, isAbsolute, join, resolve } from "node:path";
import { type Finding, restartBlocker } from "../../control/values/findings.js";
import { errorCode } from "../../storage/errors.js";
import { readKernelFile, readTextSync } from "../../storage/limited-read.js";
import {
  type Installation,
  parseBoolean,
  parseBytes,
  parseInteger,
  parseList,
  type StartSettings,
} from "../config/start-settings.js";
import { isAnyUsable, pathProblem, programProblem } from "../os/system.js";
import { privateRuntime } from "../server/runtime.js";
import { invalidValue } from "./syntax.js";

type Values = StartSettings["values"];

function blocker(subject: string, problem: string, fix: string): Finding {
  return restartBlocker("restart", subject, problem, fix);
}

export function isOn(values: Values, name: string): boolean {
  return parseBoolean(values.get(name) ?? "") === true;
}

/** Checks the combinations that the postmaster rejects after it has read the configuration. */
export function checkCombinations(values: Values): Finding[] {
  const integer = (name: string, fallback: string) => parseInteger(values.get(name) ?? fallback);
  const findings: Finding[] = [];
  if (
    integer("superuser_reserved_connections", "3") + integer("reserved_connections", "0") >=
    integer("max_connections", "100")
  ) {
    findings.push(
      blocker(
        "max_connections",
        "max_connections does not exceed the number of reserved connections",
        "Raise max_connections.",
      ),
    );
  }
  const needsWal = integer("max_wal_senders", "10") > 0 || parseBoolean(values.get("archive_mode") ?? "off") !== false;
  if (values.get("wal_level")?.toLowerCase() === "minimal" && needsWal) {
    findings.push(
      blocker("wal_level", 'wal_level "minimal" does not allow streaming or archiving', "Set wal_level = replica."),
    );
  }
  return findings;
}

const isPort = (text: string, lowest: number) => parseInteger(text) >= lowest && parseInteger(text) <= 65535;

/** A running server cannot validate these, because they take effect only at server start. */
const startOnlySettings: Readonly<Record<string, (text: string) => boolean>> = {
  "pg_replica.enabled": (text) => parseBoolean(text) !== null,
  "pg_replica.node_id": (text) => /^[a-z0-9_.-]{0,63}$/.test(text),
  "pg_replica.raft_port": (text) => isPort(text, 1),
  "pg_replica.http_port": (text) => isPort(text, 0),
};

/** Checks that the server would start as a member of its cluster. */
export function checkMembership({ values, locations }: StartSettings): Finding[] {
  const findings = Object.entries(startOnlySettings)
    .filter(([name, isValid]) => values.has(name) && !isValid(values.get(name) ?? ""))
    .map(([name]) => blocker(name, invalidValue(name, locations), "Correct the line."));
  const libraries = parseList(values.get("shared_preload_libraries") ?? "");
  if (!libraries.some((library) => basename(library, ".so") === "pg_replica")) {
    const place = locations.get("shared_preload_libraries") ?? "postgresql.conf";
    findings.push(
      blocker(
        "shared_preload_libraries",
        "shared_preload_libraries does not include pg_replica",
        `Add it in ${place}.`,
      ),
    );
  }
  if (parseBoolean(values.get("pg_replica.enabled") ?? "on") === false) {
    findings.push(blocker("pg_replica.enabled", "pg_replica.enabled is off", "Set pg_replica.enabled = on."));
  }
  if (!values.get("pg_replica.node_id")) {
    findings.push(
      blocker(
        "pg_replica.node_id",
        "pg_replica.node_id is not set",
        "Set it, or restore the line that includes pg_replica.conf.",
      ),
    );
  }
  return findings;
}

/** Searches for each preloaded library the way PostgreSQL does. */
export async function checkLibraries(
  { pgdata }: Installation,
  values: Values,
  libdir: string,
  setting = "shared_preload_libraries",
): Promise<Finding[]> {
  const expand = (path: string) =>
    resolve(
      pgdata,
      path.replace(/^\$libdir(?=\/|$)/, () => libdir),
    );
  const searchPath =
    setting === "local_preload_libraries"
      ? ["$libdir/plugins"]
      : [...(values.get("dynamic_library_path") ?? "$libdir").split(":"), "."];
  const findings: Finding[] = [];
  for (const name of parseList(values.get(setting) ?? "")) {
    const paths = name.includes("/") ? [expand(name)] : searchPath.map((directory) => join(expand(directory), name));
    if (
      await isAnyUsable(
        paths.flatMap((path) => [`${path}.so`, path]),
        "readable",
      )
    )
      continue;
    findings.push(
      blocker(
        setting,
        `could not find library "${name}" named in ${setting}`,
        "Install the library, or remove it from the list.",
      ),
    );
  }
  return findings;
}

export async function checkPrograms({ pgdata, bindir }: Installation, values: Values): Promise<Finding[]> {
  const findings: Finding[] = [];
  const node = values.get("pg_replica.node_path") ?? "node";
  const isPrivate = node === "node" && (await pathProblem(privateRuntime(bindir), "executable")) === null;
  const problem = isPrivate
    ? null
    : await programProblem(node, pgdata, `${process.env.PATH ?? ""}:/usr/bin:/usr/local/bin`);
  if (problem !== null) {
    findings.push(
      blocker(
        "pg_replica.node_path",
        `program "${node}" (pg_replica.node_path) ${problem}`,
        "Install Node.js, or set pg_replica.node_path to its full path.",
      ),
    );
  }
  for (const name of ["postgres", "pg_rewind", "pg_basebackup"]) {
    const missing = await pathProblem(join(bindir, name), "executable");
    if (missing === null) continue;
    const finding = blocker(name, `program "${join(bindir, name)}" ${missing}`, "Reinstall PostgreSQL's programs.");
    findings.push(name === "postgres" ? finding : { ...finding, blocks: ["rejoin"] });
  }
  return findings;
}

export async function checkDataDirectory({ pgdata }: Installation, values: Values): Promise<Finding[]> {
  const findings: Finding[] = [];
  if (((await stat(pgdata)).mode & 0o027) !== 0) {
    findings.push(
      blocker(
        "data_directory",
        `data directory "${pgdata}" has invalid permissions`,
        "Change its mode to 0700 or 0750.",
      ),
    );
  }
  const configured = values.get("data_directory") ?? "";
  if (isAbsolute(configured) && (await realpath(configured).catch(() => null)) !== (await realpath(pgdata))) {
    findings.push(
      blocker(
        "data_directory",
        `data_directory is "${configured}", but the data is in "${pgdata}"`,
        "Correct data_directory.",
      ),
    );
  }
  return findings;
}

export async function checkLogDirectory({ pgdata }: Installation, values: Values): Promise<Finding[]> {
  if (!isOn(values, "logging_collector")) return [];
  const path = resolve(pgdata, values.get("log_directory") ?? "log");
  const problem = await pathProblem(path, "writable", "directory");
  // The server creates the last component itself.
  if (
    problem === null ||
    (problem === "does not exist" && (await pathProblem(dirname(path), "writable", "directory")) === null)
  )
    return [];
  return [blocker("log_directory", `log directory "${path}" ${problem}`, createDirectory)];
}

const createDirectory = "Create the directory and give it to the server's user, or correct the setting.";
const maxSocketPathBytes = 107;

export async function checkSocketDirectories({ pgdata }: Installation, values: Values): Promise<Finding[]> {
  const setting = "unix_socket_directories";
  const configured = values.get(setting);
  if (configured === undefined) return [];
  const directories = parseList(configured);
  const [first = ""] = directories;
  const socket = join(first, `.s.pg_replica.${parseInteger(values.get("port") ?? "5432")}`);
  if (!isAbsolute(first) || socket.startsWith(join(pgdata, "/")) || Buffer.byteLength(socket) > maxSocketPathBytes) {
    return [
      blocker(
        setting,
        `the first entry of ${setting} cannot hold the agent's socket`,
        "List a short absolute path outside the data directory first.",
      ),
    ];
  }
  const findings: Finding[] = [];
  // "@" denotes the abstract namespace.
  for (const directory of directories.filter((entry) => !entry.startsWith("@"))) {
    const problem = await pathProblem(resolve(pgdata, directory), "writable", "directory");
    if (problem !== null)
      findings.push(blocker(setting, `socket directory "${directory}" ${problem}`, createDirectory));
  }
  return findings;
}

/** Reports only requests that the kernel is certain to refuse. */
export async function checkMemory(values: Values): Promise<Finding[]> {
  const meminfo = readTextSync("/proc/meminfo");
  const bytes = (field: string) => 1024 * Number(new RegExp(`^${field}: +(\\d+)`, "m").exec(meminfo)?.[1]);
  const kernelSetting = (name: string) => Number(readKernelFile(`/proc/sys/vm/${name}`));
  const wanted = parseBytes(values.get("shared_buffers") ?? "128MB", 8192);
  if (wanted > bytes("MemTotal") + bytes("SwapTotal") && kernelSetting("overcommit_memory") !== 1) {
    return [
      blocker("shared_buffers", "shared_buffers exceeds this host's memory and swap space", "Reduce shared_buffers."),
    ];
  }
  if (isOn(values, "huge_pages") && wanted > bytes("Hugetlb") && kernelSetting("nr_overcommit_hugepages") === 0) {
    return [
      blocker(
        "huge_pages",
        "huge_pages is on, but the host has too few huge pages for shared_buffers",
        "Raise vm.nr_hugepages, or set huge_pages = try.",
      ),
    ];
  }
  return [];
}

/** The server starts if it can bind any one address. Host names are not resolved, because a lookup can hang. */
export async function checkListenAddresses(values: Values): Promise<Finding[]> {
  const hosts = parseList(values.get("listen_addresses") ?? "localhost");
  for (const host of hosts) if (isIP(host) === 0 || (await isLocalAddress(host))) return [];
  if (hosts.length === 0) return [];
  return [
    blocker("listen_addresses", "listen_addresses contains no address of this host", "Correct listen_addresses."),
  ];
}

export function isLocalAddress(host: string): Promise<boolean> {
  return new Promise((done) => {
    const server = createServer((socket) => socket.destroy());
    server.on("error", (error) => done(errorCode(error) !== "EADDRNOTAVAIL"));
    server.listen({ host, port: 0 }, () => server.close(() => done(true)));
  });
}
