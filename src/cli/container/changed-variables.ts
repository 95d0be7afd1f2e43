/** Compares a container's variables with the settings of the node on its volume. */
import { bracketed } from "../../control/diagnosis/view.js";
import { withParameters } from "../../postgres/client/conninfo.js";
import { parsePeers } from "../node/peers.js";
import type { Container } from "./environment.js";

export interface Changes {
  /** For pg_replica.conf. The agent then issues a certificate for its new host name, and announces that name. */
  readonly settings: Readonly<Record<string, string>>;
  readonly notes: readonly string[];
}

/**
 * A new host name takes effect. Any other difference is reported.
 * @param stored the settings in pg_replica.conf, of which an emptied data directory has none
 * @param hasGeneratedCredentials if false, the operator's certificates or pg_hba.conf may depend on the host name
 */
export function compareVariables(
  { plan, peers }: Container,
  stored: ReadonlyMap<string, string>,
  hasGeneratedCredentials: boolean,
  hasMoved = false,
): Changes {
  const nodeId = stored.get("pg_replica.node_id");
  if (nodeId === undefined) return { settings: {}, notes: [] };
  const notes = [
    ...ignored("name", nodeId, plan.nodeId, "PG_REPLICA_NODE_ID"),
    ...ignored("port", stored.get("port"), plan.port, "PGPORT"),
    ...ignored("Raft port", stored.get("pg_replica.raft_port"), plan.raftPort, "PG_REPLICA_RAFT_PORT"),
    ...ignored("HTTP port", stored.get("pg_replica.http_port"), plan.httpPort, "PG_REPLICA_HTTP_PORT"),
    ...(plan.site ? ignored("site", stored.get("pg_replica.site") ?? "", plan.site, "PG_REPLICA_SITE") : []),
  ];
  const members = parsePeers(stored.get("pg_replica.peers") ?? "", plan.raftPort);
  const oldHost = members.find(({ name }) => name === nodeId)?.host;
  if (oldHost === undefined || oldHost === plan.address) return { settings: {}, notes };

  // The other members must not be sent to a default host name, or to a container that has been given the wrong volume.
  const isIntended = hasMoved || members.length === 1 || (peers.length > 0 && nodeId === plan.nodeId);
  const dsn = stored.get("pg_replica.advertise_dsn");
  if (!isIntended || !hasGeneratedCredentials || dsn === undefined) {
    return { settings: {}, notes: [...notes, ...ignored("host name", oldHost, plan.address, "PG_REPLICA_PEERS")] };
  }
  // Nodes that move together cannot tell one another.
  const hosts = new Map(peers.map(({ name, host }) => [name, host])).set(nodeId, plan.address);
  const moved = members.map(({ name, host, port }) => `${name}=${bracketed(hosts.get(name) ?? host)}:${port}`);
  return {
    settings: {
      "pg_replica.peers": moved.join(),
      "pg_replica.advertise_dsn": withParameters(dsn, { host: plan.address }),
    },
    notes: [...notes, `changing the host name of node "${nodeId}" from "${oldHost}" to "${plan.address}"`],
  };
}

function ignored(what: string, kept: string | undefined, given: string | number, variable: string): string[] {
  if (kept === undefined || kept === String(given)) return [];
  return [
    `warning: this node keeps the ${what} "${kept}" instead of "${given}"; make ${variable} and pg_replica.conf agree`,
  ];
}
