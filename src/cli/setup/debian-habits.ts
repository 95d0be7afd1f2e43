/** Points the habits of Debian's users at this node: pg_lsclusters, pg_ctlcluster, postgresql.service and /var/log/postgresql. */
import { existsSync, mkdirSync, readdirSync, rmdirSync, unlinkSync } from "node:fs";
import { dirname } from "node:path";
import { debianConfigRoot, listingName } from "../../postgres/config/debian-listing.js";
import { dataMajor, newestMajor } from "../../postgres/formats/versions.js";
import { replaceFileDurably } from "../../storage/durable-file.js";
import { describeError } from "../errors.js";
import type { Terminal } from "../output/terminal.js";
import { queryProgram, runSystemCommand } from "./host.js";
import { logFile, logNote, type Plan } from "./layout.js";
import type { Service } from "./service.js";
import { runAsServerUser } from "./steps.js";

/** True if Debian's tools manage the PostgreSQL that this node runs. */
export function hasDebianTools({ bindir }: Pick<Plan, "bindir">): boolean {
  return bindir.startsWith("/usr/lib/postgresql/") && [debianConfigRoot, "/usr/bin/pg_lsclusters"].every(existsSync);
}

/** Can be repeated. The node works without all this, so a failure is only a warning. */
export async function connectDebianTools(plan: Plan, service: Service, terminal: Terminal): Promise<void> {
  if (!hasDebianTools(plan)) return;
  const { isUnit, logCommand, stopCommand } = service;
  try {
    const text = `pg_replica's server logs to the journal, unless logging_collector is on. Run "${logCommand}".\n`;
    if (isUnit) replaceFileDurably(logNote, text, 0o644);
    const advice = { logFile: isUnit ? logNote : logFile, logCommand, stopCommand };
    await runAsServerUser({ kind: "debian", plan, advice });
    if (isUnit) connectUnits(dataMajor(plan.pgdata) ?? 0, plan.adopt ? plan.debianCluster : undefined);
  } catch (error) {
    terminal.note(`warning: Debian's tools may not show or control this node: ${describeError(error)}`);
  }
}

export const unitDirectory = "/etc/systemd/system";
const notice = "# Written by pg_replica setup.";

/**
 * The unit never stays active, because an upgrade of PostgreSQL's package stops every active postgresql@ unit. Unattended
 * upgrades would otherwise restart all nodes at once. The agents restart them in turn instead (src/agent/updates).
 */
const forwarder = `${notice} Starting, stopping or restarting this unit acts on pg_replica.service.
[Unit]
Description=Forwards to pg_replica.service; see "systemctl status pg_replica"
Requires=pg_replica.service
After=pg_replica.service

[Service]
Type=oneshot
RemainAfterExit=no
Restart=no
PIDFile=
ExecStart=
ExecStart=/bin/true
ExecStop=
ExecReload=
`;

/** @param adopted the Debian cluster that the node was, as in "15/main" */
function connectUnits(major: number, adopted: string | undefined): void {
  if (queryProgram("systemctl", "cat", "postgresql.service") === null) return;
  // A major upgrade moves the node's entry, but cannot write units.
  const majors = Array.from({ length: Math.max(newestMajor - major, 0) + 1 }, (_, step) => major + step);
  const clusters = majors.map((version) => `${version}/${listingName}`);
  if (adopted !== undefined) clusters.unshift(adopted);
  const instances = clusters.map((id) => `postgresql@${id.replace("/", "-")}.service`);
  for (const unit of instances) writeDropIn(`${unit}.d/pg_replica.conf`, forwarder);
  writeDropIn(
    "pg_replica.service.d/debian.conf",
    `${notice} Makes Debian's units act on this one.
[Unit]
PartOf=postgresql.service ${instances.join(" ")}
ReloadPropagatedFrom=postgresql.service
Before=postgresql.service

[Install]
WantedBy=postgresql.service
`,
  );
  runSystemCommand("systemctl", "daemon-reload");
  // The package's pattern matches a failed unit too. This fails for a unit that is not loaded.
  queryProgram("systemctl", "reset-failed", ...instances);
}

/** Undoes `connectUnits`, from systemd's next reload on. */
export function disconnectUnits(): void {
  const forwarders = readdirSync(unitDirectory).filter((name) => /^postgresql@.*\.service\.d$/.test(name));
  for (const name of [
    ...forwarders.map((forwarder) => `${forwarder}/pg_replica.conf`),
    "pg_replica.service.d/debian.conf",
  ]) {
    const path = `${unitDirectory}/${name}`;
    if (!existsSync(path)) continue;
    unlinkSync(path);
    if (readdirSync(dirname(path)).length === 0) rmdirSync(dirname(path));
  }
}

export function writeDropIn(name: string, text: string): void {
  const path = `${unitDirectory}/${name}`;
  mkdirSync(dirname(path), { recursive: true });
  replaceFileDurably(path, text, 0o644);
}
