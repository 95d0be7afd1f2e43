/** What the commands say about proxies that poll without TLS. */

import { abbreviate } from "../../../../control/config/diff.js";
import type { NodeView } from "../../../../control/view/node-view.js";

export const whenPlainEnds = 'A proxy changes to TLS by itself once the nodes use TLS ("pg_replica secure").';

export function describePlainProxies(names: readonly string[]): string {
  const subject = names.length === 1 ? `Proxy ${names[0]} follows` : `Proxies ${abbreviate(names)} follow`;
  return `Note: ${subject} the cluster over plain HTTP, and cannot tell a node from an impostor. ${whenPlainEnds}`;
}

/** For `doctor`. This is no finding, because an upgrade must not make "doctor --strict" fail. */
export function plainProxiesNote({ plainPoolers }: NodeView) {
  return plainPoolers && { data: { plain_proxies: plainPoolers }, lines: [describePlainProxies(plainPoolers)] };
}
