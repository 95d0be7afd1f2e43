/** Removes the proxies of a machine that leaves pg_replica, and their roles. */
import { existsSync, readdirSync } from "node:fs";
import type { LeavingFeature } from "../../../cli/features.js";
import { deleteOwnFiles } from "../../../cli/leave/own-files.js";
import { unitDirectory } from "../../../cli/setup/debian-habits.js";
import type { Row } from "../../../postgres/access/types.js";
import { readFileIfThere } from "../../../storage/durable-file.js";
import { PoolerRoles } from "../process/roles.js";
import { emptyLocalIni, poolerPaths } from "./files.js";
import { haproxyPaths, listeners } from "./haproxy-files.js";
import { pendingChangesFile } from "./pending-changes.js";
import { proxyDirectory } from "./proxy-program.js";
import { removeProxyServices } from "./proxy-services.js";
import { proxySettingsFile, readProxySettings } from "./proxy-settings.js";

/** The pooled ports of `proxy setup`, and of any other pooler whose units are installed. Only root can stop them. */
function pooledPorts(): number[] {
  if (process.geteuid?.() !== 0) return [];
  const units = existsSync(unitDirectory) ? readdirSync(unitDirectory) : [];
  const ports = units.flatMap(
    (name) => /^pg_replica-(?:pgbouncer|haproxy)-(\d+)(?:-follow)?\.service$/.exec(name)?.[1] ?? [],
  );
  const own = readProxySettings(proxyDirectory)?.pooledPort;
  return [...new Set([...ports.map(Number), ...(own === undefined ? [] : [own])])];
}

/** The operator's settings in local.ini stay, and so do the files that they may name. */
export function deleteProxyFiles(directory: string): void {
  if (!existsSync(directory)) return;
  const { local, ...ofPooler } = poolerPaths(directory);
  const { clients, ...ofHaproxy } = haproxyPaths(directory);
  const files = [...Object.values(ofPooler), ...Object.values(ofHaproxy), ...listeners.map(clients)];
  deleteOwnFiles(directory, [
    ...files.flatMap((file) => [file, `${file}.new`]),
    ...readdirSync(directory).filter((name) => /^\.s\.PGSQL\.|^pg_replica-.*\.service$/.test(name)),
    ...(readFileIfThere(local) === emptyLocalIni ? [local] : []),
    pendingChangesFile(directory),
    // A repeated run finds the proxies through this file.
    proxySettingsFile(directory),
  ]);
}

export const leaving: LeavingFeature = {
  describe() {
    if (pooledPorts().length === 0) return {};
    return {
      Proxies: "those on this machine are stopped and removed; their clients must connect to the server instead",
    };
  },

  async stop() {
    const ports = pooledPorts();
    for (const port of ports) await removeProxyServices(proxyDirectory, port);
    if (ports.length > 0) deleteProxyFiles(proxyDirectory);
  },

  async clean(client) {
    const query = async <T extends Row>(text: string, values: readonly unknown[] = []) =>
      (await client.query<T>(text, [...values])).rows;
    const roles = new PoolerRoles({ query });
    const found = await query<{ name: string }>(
      "SELECT rolname AS name FROM pg_roles WHERE rolname ~ '^pgreplica_pooler_[0-9a-f]{12}$'",
    );
    for (const { name } of found) await roles.disable(name);
    for (const { name } of found) await roles.drop(name);
  },
};
