/** Decides from host names whether a volume may be a copy. IP addresses say nothing, because every new container has another. */

import { isIP } from "node:net";
import type { Peer } from "../node/peers.js";
import type { Container, Environment } from "./environment.js";

/** What a volume remembers. */
export interface Origin {
  readonly nodeId: string;
  readonly host: string;
  /** The hosts at which it knew the other members. */
  readonly otherHosts: readonly string[];
  /** Whether PG_REPLICA_PEERS listed other nodes at its last start. */
  readonly hadPeers: boolean;
}

export type Placement = {
  readonly plan: Pick<Container["plan"], "nodeId" | "address">;
  readonly peers: readonly Peer[];
};
export type VolumeVerdict = "same" | "moved" | "copied" | "unknown";

/** Such a container means to join the volume's own cluster. */
function listsOriginal({ otherHosts, host }: Origin, { peers }: Placement): boolean {
  return peers.some((peer) => peer.host === host || otherHosts.includes(peer.host));
}

export function judgeVolume(origin: Origin, container: Placement, environment: Environment): VolumeVerdict {
  const { nodeId, address } = container.plan;
  if (address.toLowerCase() === origin.host.toLowerCase()) return "same";
  // A value that also covers the old host was meant for an earlier change, and has been copied with the volume.
  const isDestination = (variable: string) =>
    (environment[variable]?.match(/[^\s,]+/g) ?? []).some((place) => isIn(address, place) && !isIn(origin.host, place));
  const [isMoved, isCopied] = [isDestination("PG_REPLICA_MOVED_TO"), isDestination("PG_REPLICA_COPIED_TO")];
  if (isCopied) return isMoved || listsOriginal(origin, container) ? "unknown" : "copied";
  const isAlone = origin.otherHosts.length === 0;
  if (isMoved && (isAlone || nodeId === origin.nodeId)) return "moved";
  // Docker makes up a host name for each container, which a node takes unless it is given one.
  if (!environment.PG_REPLICA_PEERS && !environment.PG_REPLICA_HOST) {
    const isMadeUp = [origin.host, address].some((host) => /^[0-9a-f]{12}$/.test(host));
    return origin.hadPeers || !(isAlone || isMadeUp) ? "unknown" : "same";
  }
  // A single pod that is given only its own IP address has another after each restart.
  if (isAlone && container.peers.length === 0 && nodeId === origin.nodeId && isIP(address) && isIP(origin.host))
    return "same";
  if (isAlone) return /[.:]/.test(origin.host) ? "unknown" : "moved";
  return nodeId === origin.nodeId && listsOriginal(origin, container) ? "moved" : "unknown";
}

function isIn(host: string, hostOrDomain: string): boolean {
  return `.${host}`.toLowerCase().endsWith(`.${hostOrDomain}`.toLowerCase());
}

export function describeUnknown(origin: Origin, container: Placement): string {
  const { nodeId, address } = container.plan;
  const list = listsOriginal(origin, container) ? ", and list only the copies in PG_REPLICA_PEERS" : "";
  const rename = nodeId === origin.nodeId ? "" : ` and PG_REPLICA_NODE_ID=${origin.nodeId}`;
  return [
    `warning: this volume belongs to node "${origin.nodeId}" at ${origin.host}, but the container is "${nodeId}" at ${address}; it contacts nobody until it is told whether it is a copy`,
    `hint: To make the copies a cluster of their own, set PG_REPLICA_COPIED_TO=${address}${list}. If the node has moved and the original is gone, set PG_REPLICA_MOVED_TO=${address}${rename} instead.`,
  ].join("\n");
}
