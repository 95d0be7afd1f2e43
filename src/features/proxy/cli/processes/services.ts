/** Runs HAProxy, PgBouncer and their controller: under systemd if it is running, and otherwise as background processes. */

import { existsSync, readdirSync, realpathSync, statSync } from "node:fs";
import { dirname } from "node:path";
import { lastingProgram } from "../../../../cli/run.js";
import { unitDirectory } from "../../../../cli/setup/debian-habits.js";
import { runSystemCommand } from "../../../../cli/setup/host.js";
import { serverUser } from "../../../../cli/setup/layout.js";
import { hasSystemd, processRunner, type Runner, unitRunner } from "../../../../cli/setup/runner.js";
import { type UnitSection, unitCommand, unitText } from "../../../../cli/setup/unit-text.js";
import { readFileIfThere, removeFileSync, replaceFileDurably } from "../../../../storage/durable-file.js";
import { noPrimaryIni, poolerPaths, unitName } from "../directory/files.js";
import { haproxyArguments } from "../directory/haproxy-files.js";
import type { PendingChanges } from "../directory/pending-changes.js";
import { findPgbouncer } from "./pgbouncer.js";
import { findProgram } from "./programs.js";

export interface ProxyService {
  readonly name: string;
  readonly command: readonly string[];
  /** The text of its systemd unit. */
  readonly unit: string;
  /** Without systemd, it logs here instead of to the common file. */
  readonly logFile?: string;
}

const commonLogFile = "/var/log/pg_replica-proxy.log";
/** Applications order their units after this one. All proxies of a machine share it. */
const proxyTarget = "pg_replica-proxy.target";
const targetUnit = unitText({ Unit: { Description: "The proxies of pg_replica", StopWhenUnneeded: "yes" } });
const maxWrapperBytes = 65_536;
const stopTimeoutMs = 10_000;

/**
 * Prefers the packages' common command if it runs `program`. A package's own files go when its version of PostgreSQL is removed
 * after a major upgrade, and no unit that names them would start again.
 */
export function unitProgram(program: readonly string[], common = "/usr/bin/pg_replica"): readonly string[] {
  if (!existsSync(common)) return program;
  const file = program.at(-1) ?? "";
  const isWrapper = statSync(common).size < maxWrapperBytes && readFileIfThere(common)?.includes(`"${dirname(file)}/`);
  return isWrapper || realpathSync(common) === file ? [common] : program;
}

/** Each program has a unit of its own, so that restarting the controller closes no client connection. */
export function proxyServices(
  directory: string,
  port: number,
  user: string,
): Record<"controller" | "haproxy" | "pgbouncer", ProxyService> {
  const [name, paths, pgReplica] = [unitName(port), poolerPaths(directory), lastingProgram()];
  const own = (...words: string[]) => unitCommand([...unitProgram(pgReplica), ...words]);
  const checkMachine = own("proxy", "check-machine", directory);
  const common = { User: user, Restart: "always", RestartSec: "200ms", ExecStartPre: checkMachine };
  // Without a running controller, as at boot, the saved primary may have become a standby.
  const forgetPrimary = `test -d /run/${name}-follow || echo '${noPrimaryIni.trim()}' >${paths.primary}`;
  const proxy = (service: string, Description: string, command: string[], more: UnitSection): ProxyService => ({
    name: service,
    command,
    unit: unitText({
      Unit: {
        Description,
        Before: proxyTarget,
        After: "network-online.target",
        Wants: `network-online.target ${name}-follow.service`,
        StartLimitIntervalSec: 0,
      },
      Service: { ...common, ExecStart: unitCommand(command), ...more, LimitNOFILE: 16384 },
      Install: { WantedBy: "multi-user.target" },
    }),
  });
  const follow = ["proxy", "follow", "--directory", directory];
  return {
    controller: {
      name: `${name}-follow`,
      command: [...pgReplica, ...follow],
      unit: unitText({
        Unit: {
          Description: `Keeps the PgBouncer on port ${port} pointed at the primary`,
          After: `${name}.service`,
          Before: proxyTarget,
          Wants: proxyTarget,
          StartLimitIntervalSec: 0,
        },
        Service: {
          ...common,
          ExecStart: own(...follow),
          Type: "notify",
          NotifyAccess: "all",
          RuntimeDirectory: `${name}-follow`,
        },
      }),
    },
    haproxy: {
      ...proxy(
        `pg_replica-haproxy-${port}`,
        "HAProxy for pg_replica's primary and read addresses",
        [findProgram("haproxy"), ...haproxyArguments(directory)],
        // The controller reloads HAProxy whenever that changes anything, and waits until it strands no session.
        { ExecReload: "/bin/true", KillMode: "mixed", SuccessExitStatus: 143 },
      ),
      // HAProxy clears O_APPEND, so it would overwrite the others' lines in the common file.
      logFile: `/var/log/pg_replica-haproxy-${port}.log`,
    },
    pgbouncer: proxy(name, `PgBouncer for pg_replica on port ${port}`, [findPgbouncer(), paths.config], {
      ExecStartPre: [checkMachine, `/bin/rm -f ${paths.pid}`, `-/bin/sh -c "${forgetPrimary}"`],
      ExecReload: "/bin/kill -HUP $MAINPID",
      KillSignal: "SIGINT",
      TimeoutStopSec: stopTimeoutMs / 1000,
    }),
  };
}

/** Leaves a file that already has the right text untouched. */
export function writeUnits(directory: string, services: readonly ProxyService[]): void {
  const units = services.map(({ name, unit }): [string, string] => [`${directory}/${name}.service`, unit]);
  units.push([`${directory}/${proxyTarget}`, targetUnit]);
  for (const [file, unit] of units) if (readFileIfThere(file) !== unit) replaceFileDurably(file, unit, 0o644);
}

export function serviceManager(): { readonly summary: string; readonly logCommand: string } {
  if (hasSystemd())
    return {
      summary: "The proxies are running, and start at boot.",
      logCommand: "journalctl -u 'pg_replica-haproxy-*' -u 'pg_replica-pgbouncer-*'",
    };
  return {
    summary: "The proxies run in the background, because systemd is not running. Repeat this command after a reboot.",
    logCommand: `tail ${commonLogFile} /var/log/pg_replica-haproxy-*.log`,
  };
}

/** Starts the services that are not running, and applies the pending changes to the others. */
export async function runProxyServices(directory: string, port: number, pending: PendingChanges): Promise<void> {
  for (const former of pending.formerPorts ?? []) await removeProxyServices(directory, former);
  const services = proxyServices(directory, port, serverUser);
  if (hasSystemd()) {
    writeUnits(unitDirectory, Object.values(services));
    // This also has systemd read the units again. The other two start the controller.
    runSystemCommand("systemctl", "enable", services.haproxy.name, services.pgbouncer.name);
  }
  const changes = { ...pending, controller: pending.follower };
  for (const part of ["controller", "haproxy", "pgbouncer"] as const)
    if (changes[part] === "restart") await runnerOf(services[part]).stop();
  // The controller's start waits for the other two.
  for (const part of ["haproxy", "pgbouncer", "controller"] as const) {
    const runner = runnerOf(services[part]);
    const mustReload = changes[part] === "reload" && runner.isActive();
    await runner.start();
    if (mustReload) runner.reload();
  }
}

/** The controller goes last, because the units of the other two would start it again. */
export async function removeProxyServices(directory: string, port: number): Promise<void> {
  const { haproxy, pgbouncer, controller } = proxyServices(directory, port, serverUser);
  for (const service of [haproxy, pgbouncer, controller]) await remove(service);
  if (!hasSystemd()) return;
  if (!readdirSync(unitDirectory).some((name) => /^pg_replica-haproxy-\d+\.service$/.test(name)))
    removeFileSync(`${unitDirectory}/${proxyTarget}`);
  runSystemCommand("systemctl", "daemon-reload");
}

function runnerOf({ name, command, logFile = commonLogFile }: ProxyService): Runner {
  if (hasSystemd()) return unitRunner(name);
  return processRunner({ command, pidFile: `/run/${name}.pid`, logFile, startsAsRoot: false, stopTimeoutMs });
}

async function remove(service: ProxyService): Promise<void> {
  if (!hasSystemd()) return runnerOf(service).stop();
  const file = `${unitDirectory}/${service.name}.service`;
  if (!existsSync(file)) return;
  runSystemCommand("systemctl", "disable", "--now", service.name);
  removeFileSync(file);
}
