/** Compares where a node listens with where it tells the others to connect. `setup` makes the two equal. */

import { existsSync } from "node:fs";
import { isIP } from "node:net";
import type { AgentConfig } from "../../../control/config/agent-config.js";
import { type Finding, warning } from "../../../control/values/findings.js";
import { isLocalAddress } from "../../../postgres/checks/startup.js";
import { parseConninfo, withParameters } from "../../../postgres/client/conninfo.js";
import { checkLocation, findLostAddress } from "../location.js";
import { whyNoConnection } from "../port-probe.js";
import { isProvisioned } from "./files.js";

export type Place = Pick<AgentConfig, "nodeId" | "peers" | "raftPort" | "advertiseDsn"> & { readonly port: number };

/** All local checks of `doctor` share a few seconds. */
const connectTimeoutMs = 1500;

export async function findMove(
  { nodeId, peers, raftPort, advertiseDsn, port }: Place,
  newAddress = "NEW_ADDRESS",
): Promise<Finding | null> {
  const own = peers.find(({ name }) => name === nodeId);
  if (own === undefined) return null;
  const advertised = Number(parseConninfo(advertiseDsn).get("port") ?? port);
  const changes = new Map<string, string>();
  // A host name may lead here through NAT.
  if (isIP(own.host) !== 0 && !(await isLocalAddress(own.host)))
    changes.set(`--address ${newAddress}`, `address ${own.host}, which its machine does not have`);
  if (advertised !== port) changes.set(`--port ${port}`, `port ${advertised}, but its server uses ${port}`);
  if (own.port !== raftPort)
    changes.set(`--raft-port ${raftPort}`, `Raft port ${own.port}, but its agent uses ${raftPort}`);
  if (changes.size === 0) return null;
  const problem = `node "${nodeId}" advertises ${[...changes.values()].join(", and ")}`;
  return warning("address", nodeId, problem, `Run "pg_replica setup ${[...changes.keys()].join(" ")}" on ${nodeId}.`);
}

export async function checkPlace(config: AgentConfig): Promise<Finding[]> {
  const copy = await checkLocation(config);
  if (copy.length > 0) return copy;
  const isSetUp = isProvisioned(config) && existsSync("/etc/pg_replica/setup.json");
  const lost = await findLostAddress(config);
  // A node that `setup` did not create may be behind a proxy or a port mapping.
  const move = isSetUp ? await findMove({ ...config, port: config.server.port }, lost?.successor) : null;
  // A floating address can leave the machine and still lead to it.
  const cause = lost && (await whyNoConnection(ownEndpoint(config, lost.host), connectTimeoutMs));
  if (!lost || !cause) return move === null ? [] : [move];
  const { nodeId } = config;
  const problem = `node "${nodeId}" advertises address ${lost.host}, which its machine no longer has, so nobody can connect to it: ${cause}`;
  const edit = `Put the new address into pg_replica.peers and pg_replica.advertise_dsn on ${nodeId}, and reload.`;
  const remedy = isIP(lost.host) === 0 ? `Point ${lost.host} to the machine's new address.` : (move?.fix ?? edit);
  return [{ ...warning("address", nodeId, problem, `${remedy} Or give the machine its old address.`), level: "error" }];
}

/** A witness has no server, so its Raft port stands in. */
function ownEndpoint({ advertiseDsn, raftPort }: AgentConfig, host: string): string {
  return advertiseDsn || withParameters("", { host, port: String(raftPort) });
}
