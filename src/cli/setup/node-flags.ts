/** Translates a plan into the options of `init` and `join`, and into pg_hba.conf entries. */

import { credentialPaths, credentialFiles as files } from "../../agent/adapters/provisioning/files.js";
import type { ClusterFacts } from "../../agent/requests/provisioning-messages.js";
import { bracketed } from "../../control/diagnosis/view.js";
import { withParameters } from "../../postgres/client/conninfo.js";
import { activeConfigFile } from "../../postgres/config/active-file.js";
import { replicationRules, withHbaLines } from "../../postgres/config/settings.js";
import type { NodeFlags } from "../node/node-options.js";
import { type Plan, serverUser } from "./layout.js";

export const credentialFlags = credentialPaths;

/** True for the settings that `nodeFlags` decides. */
export function isManagedSetting(name: string): boolean {
  return /^(port|data_directory|ssl|ssl_(cert|key|ca)_file|pg_replica\.(node_id|peers|bootstrap|(raft|http)_port|advertise_dsn|replication_user|secret_file|tls_.*))$/.test(
    name,
  );
}

export function peerList({ nodeId, address, raftPort }: Plan, { peers }: ClusterFacts): string {
  const all = [...peers, { name: nodeId, address: `${bracketed(address)}:${raftPort}` }];
  return all.map((peer) => `${peer.name}=${peer.address}`).join(",");
}

/** @param inherited settings that apply unless `setup` or the operator sets them */
export function nodeFlags(plan: Plan, cluster: ClusterFacts, inherited: NodeFlags["set"] = {}): NodeFlags {
  const { pgdata, bindir, configFile, nodeId, address, port, raftPort, httpPort } = plan;
  return {
    pgdata,
    bindir,
    nodeId,
    ...(plan.site && { site: plan.site }),
    port,
    raftPort,
    httpPort,
    ...(configFile === undefined ? {} : { configFile: activeConfigFile(configFile) }),
    ...credentialFlags,
    listenAddresses: "*",
    failoverTimeoutMs: 3000,
    peers: peerList(plan, cluster),
    replicationUser: cluster.replicationUser,
    advertiseDsn: withParameters("", {
      host: address,
      port: String(port),
      user: plan.superuser ?? cluster.superuser ?? serverUser,
      dbname: cluster.database ?? "postgres",
      passfile: files.passwords,
      sslmode: "verify-full",
      sslrootcert: files.ca,
      sslcert: files.cert,
      sslkey: files.key,
    }),
    set: {
      ...inherited,
      ssl: "on",
      ssl_cert_file: files.cert,
      ssl_key_file: files.key,
      ssl_ca_file: files.ca,
      ...plan.set,
    },
    hasNoFormerClients: !plan.adopt,
    yes: true,
  };
}

export const initialHba = `# Local connections. Admit applications on all nodes with "pg_replica config allow".
local all,replication ${serverUser} peer
local all all scram-sha-256
host all all 127.0.0.1/32 scram-sha-256
host all all ::1/128 scram-sha-256
`;

/**
 * Replaces the entries of `init` and `join`, and puts the new ones first so that no other entry can weaken them. Nodes are
 * recognized by certificate and password instead of by address, so adding one changes no other node's file.
 */
export function withReplicationRules(hba: string, role: string): string {
  return withHbaLines("", replicationRules(role)) + withHbaLines(hba, []);
}
