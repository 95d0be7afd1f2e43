/** Decides whether a container without a node joins a cluster or creates one. Its volume may be new, or may have been lost. */
import { setTimeout as sleep } from "node:timers/promises";
import { bracketed } from "../../control/diagnosis/view.js";
import { isUnable } from "../../control/values/unable.js";
import { requestInvitation } from "../../transport/invitation.js";
import type { TokenContents } from "../../transport/join-token.js";
import { describeWait, emptyNodeListener } from "../node/discover.js";
import { askPeers, type PeerAnswer } from "../node/existing-cluster.js";
import type { Peer } from "../node/peers.js";
import type { Terminal } from "../output/terminal.js";
import type { Container } from "./environment.js";

const retryMs = 1000;

/**
 * Waits without a limit, because only the other containers can end the wait.
 * @param holdsClusterData true if this node has been a member, or has a copy of one
 * @returns a join token, or null if this node is to create the cluster
 */
export async function findCluster(
  { plan, peers, isFirst, forcesNewCluster, joinSecret, joinToken }: Container,
  holdsClusterData: boolean,
  terminal: Terminal,
): Promise<TokenContents | null> {
  if (joinToken !== null && joinSecret === null) return joinToken;
  const mayCreate = isFirst && !holdsClusterData;
  const credentials = { secret: Buffer.from(joinSecret ?? ""), tls: null };
  // The first node stays silent. If two nodes took themselves for the first, neither would create a cluster.
  const listener =
    isFirst || holdsClusterData || joinToken !== null
      ? null
      : emptyNodeListener({ ...plan, listenAddresses: "*" }, credentials);
  const ask = async (peer: Peer): Promise<TokenContents | Pick<PeerAnswer, "name" | "kind" | "detail">[]> => {
    const answer = await requestInvitation(`${bracketed(peer.host)}:${peer.port}`, joinSecret ?? "").catch(() => null);
    if (answer === null) return askPeers([peer], credentials, plan.nodeId);
    return isUnable(answer) ? [{ name: peer.name, kind: "member", detail: answer.why }] : answer;
  };
  await listener?.start();
  try {
    for (let logged = ""; ; await sleep(retryMs)) {
      const obstacles = [];
      // One at a time, because each member would create a token.
      for (const peer of peers) {
        const answer = await ask(peer);
        if (!Array.isArray(answer)) return answer;
        obstacles.push(...answer.filter(({ kind }) => kind !== "empty" && !(forcesNewCluster && kind === "silent")));
      }
      if (joinToken !== null) return joinToken;
      if (mayCreate && obstacles.length === 0) return null;
      const text = describeWait(mayCreate, obstacles);
      if (text !== logged) terminal.note(text);
      logged = text;
    }
  } finally {
    await listener?.stop();
  }
}
