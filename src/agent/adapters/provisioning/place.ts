/** Compares where a node listens with where it tells the others to connect. `setup` makes the two equal. */

import { existsSync } from "node:fs";
import { isIP } from "node:net";
import type { AgentConfig } from "../../../control/config/agent-config.js";
import { bracketed } from "../../../control/diagnosis/view.js";
import { type Finding, findingOf, warning } from "../../../control/values/findings.js";
import type { NodeView } from "../../../control/view/node-view.js";
import { isLocalAddress } from "../../../postgres/checks/startup.js";
import { parseConninfo, withParameters } from "../../../postgres/client/conninfo.js";
import { parseList } from "../../../postgres/config/start-settings.js";
import { advertisedHost, checkForClonedMachine, findLostAddress } from "../location.js";
import { isRefused, whyNoConnection } from "../port-probe.js";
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

/** @param view null until the node has joined its cluster */
export async function checkAdvertisedAddress(config: AgentConfig, view: NodeView | null): Promise<Finding[]> {
  const copy = await checkForClonedMachine(config);
  if (copy.length > 0) return copy;
  const { nodeId } = config;
  const isSetUp = isProvisioned(config) && existsSync("/etc/pg_replica/setup.json");
  const lost = await findLostAddress(config);
  // A node that `setup` did not create may be behind a proxy or a port mapping.
  const move = isSetUp ? await findMove({ ...config, port: config.server.port }, lost?.successor) : null;
  // A floating address can leave the machine and still lead to it.
  const cause = lost && (await whyNoConnection(ownEndpoint(config, lost.host), connectTimeoutMs));
  if (!lost || !cause) return move ? [move] : isSetUp && view ? checkRecordedAddress(config, view) : [];
  const problem = `node "${nodeId}" advertises address ${lost.host}, which its machine no longer has, so nobody can connect to it: ${cause}`;
  const { host, successor, isInterfaceDown } = lost;
  const edit = `Put the new address into pg_replica.peers and pg_replica.advertise_dsn on ${nodeId}, and reload.`;
  const moveAll = move && successor && view?.quorum === false ? moveAllHint(view, successor) : undefined;
  const remedy = isIP(host) === 0 ? `Point ${host} to the machine's new address.` : (moveAll ?? move?.fix ?? edit);
  const fix = isInterfaceDown
    ? `Bring up the network interface that had this address on ${nodeId}. Or ${remedy.charAt(0).toLowerCase()}${remedy.slice(1)}`
    : `${remedy} Or give the machine its old address.`;
  return [addressError(nodeId, problem, fix)];
}

/** A node announces its new address to the Raft leader, which it cannot find if the other nodes have moved too. */
export function checkRecordedAddress(config: Pick<AgentConfig, "nodeId" | "peers">, view: NodeView): Finding[] {
  const { nodeId, peers } = config;
  const host = peers.find(({ name }) => name === nodeId)?.host;
  const recorded = view.members.find(({ id }) => id === view.self.id)?.host;
  if (view.quorum || host === undefined || recorded === undefined || recorded === host) return [];
  const problem = `node "${nodeId}" has moved from ${recorded} to ${host}, but reaches no majority that could record that`;
  return [addressError(nodeId, problem, `${moveAllHint(view, host)} Start any node that is down.`)];
}

/** Builds the `setup --peers` advice, with placeholders for the other nodes. A host name needs no change. */
function moveAllHint({ members, self }: NodeView, ownHost: string): string {
  const others = members.filter(({ name, host }) => name !== self.name && isIP(host) !== 0);
  const entries = new Set([`${self.name}=${bracketed(ownHost)}`, ...others.map(({ name }) => `${name}=ADDRESS`)]);
  return `Run "pg_replica setup --peers ${[...entries].join(",")}" on each node, with the addresses that the machines have now.`;
}

/** PostgreSQL starts if it can bind any one of listen_addresses, and never tries the others again. */
export async function checkListener(
  config: AgentConfig,
  listenAddresses: string,
  isServerUp: () => Promise<boolean>,
): Promise<Finding[]> {
  const { nodeId } = config;
  const host = advertisedHost(config) ?? "";
  if (isIP(host) === 0 || !parseList(listenAddresses).includes(host) || !(await isLocalAddress(host))) return [];
  const endpoint = withParameters("", { host, port: String(config.server.port) });
  if (!(await isRefused(endpoint, connectTimeoutMs)) || !(await isServerUp())) return [];
  const problem = `the server of node "${nodeId}" does not listen on ${host}, which its machine did not have when the server started`;
  const isUnit = existsSync("/etc/systemd/system/multi-user.target.wants/pg_replica.service");
  const restart = isUnit ? `Run "systemctl restart pg_replica" on ${nodeId}.` : `Restart the server on ${nodeId}.`;
  return [addressError(nodeId, problem, `${restart} With listen_addresses = '*', this cannot happen.`)];
}

function addressError(nodeId: string, problem: string, fix: string): Finding {
  return findingOf({ hasLostAddress: true }, { ...warning("address", nodeId, problem, fix), level: "error" });
}

/** A witness has no server, so its Raft port stands in. */
function ownEndpoint({ advertiseDsn, raftPort }: AgentConfig, host: string): string {
  return advertiseDsn || withParameters("", { host, port: String(raftPort) });
}
