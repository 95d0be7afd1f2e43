/** Asks a new node's peers whether they already have a cluster, so that a lost disk never leads to a second one. */
import { connect } from "node:net";
import { bracketed } from "../../control/diagnosis/view.js";
import { describeError } from "../../control/errors.js";
import { readSavedNode } from "../../postgres/prepare/saved-node.js";
import type { Address } from "../../transport/addresses.js";
import { errorCode } from "../../transport/errors.js";
import type { CliCredentials } from "../client/credentials.js";
import { CliError } from "../errors.js";
import { shellCommand } from "../output/shell.js";
import type { Peer } from "./peers.js";

/** The reply of a node that has no data and is running `discover`. An agent never gives it. */
export const emptyNodeCode = "empty-node";
/** Other releases compare this text. */
export const emptyNodeMessage = (name: string): string => `node "${name}" has no data and is waiting for a cluster`;

export interface PeerAnswer {
  readonly name: string;
  readonly address: string;
  /** A stranger listens on the Raft port but rejects this node's credentials, as a cluster with another secret does. */
  readonly kind: "member" | "empty" | "stranger" | "silent";
  readonly detail: string;
}

const askTimeoutMs = 3000;
const holdMs = 1000;

export function askPeers(peers: readonly Peer[], credentials: CliCredentials, self: string): Promise<PeerAnswer[]> {
  return Promise.all(peers.filter(({ name }) => name !== self).map((peer) => askPeer(peer, credentials, self)));
}

async function askPeer({ name, host, port }: Peer, credentials: CliCredentials, self: string): Promise<PeerAnswer> {
  const address = `${bracketed(host)}:${port}`;
  const answer = (kind: PeerAnswer["kind"], detail = "") => ({ name, address, kind, detail });
  const { rpcRequest } = await import("../../transport/index.js");
  try {
    const target = { host, port, ...credentials, timeoutMs: askTimeoutMs, name: self };
    const response = await rpcRequest(target, { kind: "clusterInfo" });
    // An agent listens only once it has an identity, so even one that knows no members yet belongs to a cluster.
    if (response.ok || response.code !== emptyNodeCode) return answer("member");
    // A cached name can lead to another node that has been given the same IP address. A bare address names no node.
    const isMeant = name === address || response.message === emptyNodeMessage(name);
    return isMeant ? answer("empty") : answer("silent", `another node answers at ${address}`);
  } catch (error) {
    // Nodes start in any order, and the first one does not listen until it has created the cluster.
    if (errorCode(error) === "TRANSPORT_REFUSED") return answer("silent", `not ready yet at ${address}`);
    const isStranger = errorCode(error) === "TRANSPORT_DENIED" && (await waitsForGreeting({ host, port }));
    return answer(isStranger ? "stranger" : "silent", describeError(error));
  }
}

/** A proxy with nothing behind it also hangs up during the handshake, but unlike an agent it does so unprompted. */
function waitsForGreeting(address: Address): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect({ ...address, timeout: holdMs });
    socket.on("timeout", () => {
      resolve(!socket.connecting);
      socket.destroy();
    });
    socket.on("data", () => socket.destroy());
    socket.on("error", () => undefined);
    socket.on("close", () => resolve(false));
  });
}

/** A silent peer is no obstacle, because the other nodes are normally created later. @throws CliError */
export function refuseSecondCluster(answers: readonly PeerAnswer[]): void {
  const found = answers.find(({ kind }) => kind === "member") ?? answers.find(({ kind }) => kind === "stranger");
  if (found === undefined) return;
  const { name, address, kind, detail } = found;
  throw new CliError(
    "cluster-exists",
    kind === "member"
      ? `node "${name}" at ${address} already belongs to a cluster`
      : `node "${name}" appears to belong to a cluster with other credentials: ${detail}`,
    `To replace a lost node, run "pg_replica join --from ${address}" with that cluster's credentials. To create a separate cluster, list only its own nodes in --peers.`,
  );
}

/** Recognizes a lost disk even while all peers are down, by the file that the member has saved elsewhere. @throws CliError */
export function refuseEmptiedMember(pgdata: string): void {
  const saved = readSavedNode(pgdata);
  if (saved === null || saved.addresses.length === 0) return;
  throw new CliError(
    "cluster-exists",
    `"${pgdata}" belonged to node "${saved.name}" of a cluster that has other nodes at ${saved.addresses.join(", ")}`,
    `Start those nodes and this node's service, which then clones the primary. To create a new, empty cluster instead, first run: ${shellCommand(["rm", saved.file])}`,
  );
}
