/** Checks that this machine can run the proxies, before anything is changed. */
import { once } from "node:events";
import { existsSync } from "node:fs";
import { createServer } from "node:net";
import { CliError, describeError } from "../../../../cli/errors.js";
import { queryProgram } from "../../../../cli/setup/host.js";
import { hasSystemd } from "../../../../cli/setup/runner.js";
import { readFileIfThere } from "../../../../storage/durable-file.js";
import { checkLayout, readControllerSettings } from "../directory/files.js";
import { bindAddresses } from "../directory/haproxy-files.js";
import { installedDirectories } from "../directory/installed.js";
import { listenAddress, type ProxySettings, readProxySettings } from "../directory/settings.js";
import { findPgbouncer } from "../processes/pgbouncer.js";
import { findProgram } from "../processes/programs.js";
import { requireOwnDirectory } from "./generate.js";

/**
 * Returns true if the service of PgBouncer's package has to give up the pooled port.
 * @param startsServices false if the directory may be meant for another host
 * @throws CliError
 */
export async function checkHost(directory: string, settings: ProxySettings, startsServices: boolean): Promise<boolean> {
  const { primaryPort, readPort, pooledPort } = settings;
  const bind = listenAddress(settings);
  checkLayout({ directory, bind });
  requireOwnDirectory(directory);
  if (!startsServices) return false;

  requirePrograms();
  const mustStopPackagedPooler =
    isUnusedPooler(readFileIfThere("/etc/pgbouncer/pgbouncer.ini") ?? "", pooledPort) &&
    ["is-active", "is-enabled"].some((question) => queryProgram("systemctl", question, "pgbouncer") !== null) &&
    hasSystemd();
  const own = [...portsOf(directory), mustStopPackagedPooler && pooledPort];
  const others = [...installedDirectories().values()].flatMap((other) => (other === directory ? [] : (other ?? [])));
  const ports = { "--primary-port": primaryPort, "--read-port": readPort, "--pooled-port": pooledPort };
  for (const [option, port] of Object.entries(ports)) {
    // The applications of a stopped proxy would otherwise reach this one's cluster.
    const owner = own.includes(port) ? undefined : others.find((other) => portsOf(other).includes(port));
    if (owner !== undefined) {
      const hint = `Add "${option} PORT", or change those proxies with "--directory ${owner}".`;
      throw new CliError("port-in-use", `port ${port} is in use by the proxies in "${owner}"`, hint);
    }
    // Port 0 still shows whether this machine has the address.
    for (const host of bindAddresses(bind)) await requireFree(host, own.includes(port) ? 0 : port, option);
  }
  return mustStopPackagedPooler;
}

function portsOf(directory: string): Array<number | undefined> {
  const settings = readProxySettings(directory);
  return [settings?.primaryPort, settings?.readPort, readControllerSettings(directory)?.port];
}

/** Debian starts PgBouncer when it is installed. As long as its configuration names no database, nobody can be using it. */
export function isUnusedPooler(config: string, port: number): boolean {
  const lines = config
    .split("\n")
    .map((line) => line.trim())
    .filter((line) => /^[^;#]/.test(line));
  const hasDatabases = lines.some((line, at) => line === "[databases]" && !(lines[at + 1] ?? "[").startsWith("["));
  const hasPort = lines.some((line) => line.replace(/\s/g, "") === `listen_port=${port}`);
  return hasPort && !hasDatabases && !lines.some((line) => line.startsWith("%include"));
}

function requirePrograms(): void {
  const programs = { haproxy: findProgram("haproxy"), pgbouncer: findPgbouncer() };
  const missing = Object.entries(programs).flatMap(([name, path]) => (existsSync(path) ? [] : name));
  if (missing.length > 0) {
    const hint = `Run "apt-get install ${missing.join(" ")}", or the same with dnf.`;
    throw new CliError("not-installed", `the proxies need ${missing.join(" and ")}`, hint);
  }
  const old = /version (1\.\d+|2\.[0-5])\./.exec(queryProgram(programs.haproxy, "-v") ?? "")?.[1];
  if (old !== undefined) throw new CliError("not-installed", `HAProxy ${old} is too old`, "Install 2.6 or later.");
}

async function requireFree(host: string, port: number, option: string): Promise<void> {
  const server = createServer().listen({ host, port, ipv6Only: host.includes(":") });
  try {
    await once(server, "listening");
    await once(server.close(), "close");
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "EADDRINUSE")
      throw new CliError(
        "bad-address",
        `could not listen on ${host}: ${describeError(error)}`,
        'Run "pg_replica proxy setup --bind ADDRESS" with an address of this machine.',
      );
    const adoption = option === "--pooled-port" ? " If it is a proxy of pg_replica, name its --directory instead." : "";
    const hint = `Stop the program that uses it, or run "pg_replica proxy setup ${option} PORT".${adoption}`;
    throw new CliError("port-in-use", `port ${port} is in use`, hint);
  }
}
