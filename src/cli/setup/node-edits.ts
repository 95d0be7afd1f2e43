/** Changes the files of an existing node: its address and ports, and its identity after a removal. */

import { readClusterFacts } from "../../agent/process/provisioning/files.js";
import { bracketed } from "../../control/api/view.js";
import { parseConninfo, withParameters } from "../../postgres/client/conninfo.js";
import { writeNodeConfiguration } from "../../postgres/config/settings.js";
import { parseList } from "../../postgres/config/start-settings.js";
import { replaceFileDurably } from "../../storage/durable-file.js";
import { lockStateDir, readMeta } from "../../storage/index.js";
import { setMemberAside } from "../../storage/removal.js";
import type { Terminal } from "../output/terminal.js";
import type { SetupFlags } from "./flags.js";
import { formatEnvironment, type Plan, witnessEnvironmentFile } from "./layout.js";
import { type LocalNode, readEnvironment, readLocalNode } from "./local-node.js";
import { peerList } from "./node-flags.js";

export type Edits = Readonly<Record<string, string>>;
export type Placement = Pick<SetupFlags, "address" | "port" | "raftPort" | "httpPort">;

/** An agent outlives its server for a while. */
const agentExitMs = 60_000;

/** Returns the settings that must change for the node to listen at, and advertise, what is given. */
export function moveEdits(node: LocalNode, { address, port, raftPort, httpPort }: Placement): Edits {
  const edits: Record<string, string> = {};
  const own = node.peers.find(({ name }) => name === node.nodeId);
  if (own !== undefined) {
    const moved = { ...own, host: address ?? own.host, port: raftPort ?? own.port };
    const peers = node.peers.map((peer) => (peer === own ? moved : peer));
    if (moved.host !== own.host || moved.port !== own.port)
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
