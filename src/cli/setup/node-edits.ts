/** Changes the files of an existing node: its address and ports, and its identity after a removal. */

import { isDeepStrictEqual } from "node:util";
import { readClusterFacts } from "../../agent/adapters/provisioning/files.js";
import { bracketed } from "../../control/diagnosis/view.js";
import { parseConninfo, withParameters } from "../../postgres/client/conninfo.js";
import { writeNodeConfiguration } from "../../postgres/config/settings.js";
import { parseList } from "../../postgres/config/start-settings.js";
import { replaceFileDurably } from "../../storage/durable-file.js";
import { lockStateDir, readMeta } from "../../storage/index.js";
import { setMemberAside } from "../../storage/removal.js";
import type { Peer } from "../node/peers.js";
import type { Terminal } from "../output/terminal.js";
import type { SetupFlags } from "./flags.js";
import { formatEnvironment, type Plan, witnessEnvironmentFile } from "./layout.js";
import { type LocalNode, readEnvironment, readLocalNode } from "./local-node.js";
import { peerList } from "./node-flags.js";

export type Edits = Readonly<Record<string, string>>;
export type Placement = Pick<SetupFlags, "address" | "peers" | "port" | "raftPort" | "httpPort">;

/** An agent outlives its server for a while. */
const agentExitMs = 60_000;

/** Returns the settings that must change for the node to listen at, and advertise, what is given. */
export function moveEdits(node: LocalNode, placement: Placement): Edits {
  const { address, port, raftPort, httpPort } = placement;
  const edits: Record<string, string> = {};
  const own = node.peers.find(({ name }) => name === node.nodeId);
  if (own !== undefined) {
    const moved = { ...own, host: address ?? own.host, port: raftPort ?? own.port };
    const peers = withMoves(node.peers, [...(placement.peers ?? []), moved], node.raftPort);
    if (!isDeepStrictEqual(peers, node.peers))
      edits["pg_replica.peers"] = peers.map((peer) => `${peer.name}=${bracketed(peer.host)}:${peer.port}`).join(",");
    for (const name of ["listen_addresses", "pg_replica.listen_addresses"]) {
      const hosts = parseList(node.settings.get(name) ?? "");
      if (moved.host !== own.host && hosts.includes(own.host))
        edits[name] = hosts.map((host) => (host === own.host ? moved.host : host)).join(",");
    }
  }
  if ((raftPort ?? node.raftPort) !== node.raftPort) edits["pg_replica.raft_port"] = String(raftPort);
  if ((httpPort ?? node.httpPort) !== node.httpPort) edits["pg_replica.http_port"] = String(httpPort);
  if (node.isWitness) return edits;
  if ((port ?? node.port) !== node.port) edits.port = String(port);
  const advertised = parseConninfo(node.advertiseDsn);
  const wanted: Edits = { ...(address && { host: address }), ...(port && { port: String(port) }) };
  if (advertised.size > 0 && Object.entries(wanted).some(([name, value]) => advertised.get(name) !== value))
    edits["pg_replica.advertise_dsn"] = withParameters(node.advertiseDsn, wanted);
  return edits;
}

/** A witness's list lacks the nodes that have joined after it. */
function withMoves(peers: readonly Peer[], moves: readonly Peer[], defaultPort: number): Peer[] {
  const byName = new Map(peers.map((peer) => [peer.name, peer]));
  for (const { name, host, port } of moves)
    byName.set(name, { name, host, port: port || (byName.get(name)?.port ?? defaultPort) });
  return [...byName.values()];
}

/** The members may have changed since the removal. Call after the token has been redeemed. */
export async function readmissionEdits(plan: Plan): Promise<Edits> {
  const peers = { "pg_replica.peers": peerList(plan, await readClusterFacts()) };
  return plan.role === "witness" ? peers : { ...peers, "pg_replica.bootstrap": "off" };
}

/** Runs as root, who owns the file. */
export function editWitness(edits: Edits): void {
  const variables = readEnvironment(witnessEnvironmentFile);
  for (const [name, value] of Object.entries(edits)) variables[name.replace(".", "_").toUpperCase()] = value;
  replaceFileDurably(witnessEnvironmentFile, formatEnvironment(variables), 0o644);
}

/** Runs as the server's user, while the node is stopped. */
export async function editNode(plan: Plan, edits: Edits, isRemoved: boolean, terminal: Terminal): Promise<void> {
  const { isWitness, pgdata, configFile, stateDir } = await readLocalNode(plan.pgdata);
  if (!isWitness) writeNodeConfiguration(pgdata, edits, configFile);
  const meta = isRemoved ? await readMeta(stateDir) : null;
  if (meta === null) return;
  const lock = await lockStateDir(stateDir, agentExitMs);
  try {
    terminal.note(`moved the state of the former member to "${setMemberAside(stateDir, meta.incarnation)}"`);
  } finally {
    await lock.release();
  }
}
