/** The primary's configuration that a clone lacks: pg_replica.conf, and files outside the data directory, as on Debian. */

import { basename, join } from "node:path";
import { readAuthFile } from "../../../postgres/checks/syntax.js";
import { type Parameters, parameterFileName, writtenValue } from "../../../postgres/config/render.js";
import { type Installation, readStartSettings } from "../../../postgres/config/start-settings.js";
import type { InheritedConfig } from "../../requests/provisioning-messages.js";

/** Settings that identify one node, its files, or its place in replication. The TLS settings that limit who may connect do not. */
const nodeSpecific = [
  /(?<!^ssl_crl)_file$|^ssl$|^ssl_passphrase_|^primary_|^recovery_(target|min_apply_delay)/,
  /^(data_directory|stats_temp_directory|log_directory|unix_socket_directories)$/,
  /^(port|listen_addresses|cluster_name|synchronous_standby_names)$/,
  /^pg_replica\.(node_id|node_path|peers|bootstrap|advertise_dsn|state_dir|tags|site|listen_addresses|raft_port|http_.*)$/,
];

/** No Raft log brings the cluster's parameters to a standby cluster. It must not write to this cluster's archive. */
export function parametersForStandbyCluster(parameters: Parameters): Parameters {
  const omitted = [...nodeSpecific, /^(archive_|restore_command$)/];
  const kept = Object.entries(parameters).filter(([name]) => !omitted.some((pattern) => pattern.test(name)));
  return Object.fromEntries(kept.map(([name, value]) => [name, writtenValue(name, value)]));
}

export async function readInheritedConfig(installation: Installation): Promise<InheritedConfig> {
  const settings = await readStartSettings(installation);
  const isCloned = (path: string) => path.startsWith(join(installation.pgdata, "/"));
  const nodeSettings: Record<string, string> = {};
  const serverSettings: Record<string, string> = {};
  for (const [name, value] of settings.values) {
    const file = /^file "(.*)" line/s.exec(settings.locations.get(name) ?? "")?.[1] ?? "";
    if (nodeSpecific.some((pattern) => pattern.test(name))) continue;
    if (basename(file) === "pg_replica.conf") nodeSettings[name] = value;
    // The cluster configuration reaches the new node through the Raft log.
    else if (!isCloned(file) && basename(file) !== parameterFileName) serverSettings[name] = value;
  }
  const authFile = async (kind: "hba" | "ident") => {
    const { path, text } = await readAuthFile(kind, installation, settings);
    return isCloned(path) ? null : text;
  };
  return { nodeSettings, serverSettings, hba: await authFile("hba"), ident: await authFile("ident") };
}
