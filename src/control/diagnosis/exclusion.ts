/** Recognizes from its own view a node that is outside its cluster. It lacks a majority, but the cluster may well have one. */

import type { NodeView } from "../view/node-view.js";

export const enrollAgain =
  'run "pg_replica token create" on another node, and "pg_replica setup --join TOKEN" on this machine';

export const readmissionHint = `To add it again with its data, ${enrollAgain}. If setup did not create it, stop it, move its state directory aside and start it.`;

export function describeRemoval(name: string): string {
  return `node "${name}" was removed from its cluster`;
}

/** A node that was down during its removal or a rotation sees only that the others refuse it. Returns advice, or null. */
export function lockoutHint({ quorum, members }: NodeView): string | null {
  const refusing = members.filter((member) => member.credentialsDiffer);
  if (quorum || refusing.length === 0) return null;
  const names = refusing.map(({ name }) => name).join(", ");
  return `This node's credentials do not appear to match those of ${names}; ask there for the cluster's state. If this node has missed a rotation or was removed, ${enrollAgain}. After a manual setup, compare the secrets and certificates.`;
}
