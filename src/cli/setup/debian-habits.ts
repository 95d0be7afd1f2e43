/** Points the habits of Debian's users at this node: pg_lsclusters, pg_ctlcluster, postgresql.service and /var/log/postgresql. */
import { existsSync } from "node:fs";
import { debianConfigRoot } from "../../postgres/config/debian-listing.js";
import { dataMajor } from "../../postgres/formats/versions.js";
import { replaceFileDurably } from "../../storage/durable-file.js";
import { describeError } from "../errors.js";
import type { Terminal } from "../output/terminal.js";
import { connectUnits } from "./debian-units.js";
import { configDirectory, logFile, type Plan } from "./layout.js";
import type { Service } from "./service.js";
import { runAsServerUser } from "./steps.js";

const logNote = `${configDirectory}/log.txt`;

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
