/** `setup --join` on an existing node that has missed a rotation, or on a witness whose certificate has expired. */

import { credentialFiles } from "../../agent/adapters/provisioning/files.js";
import { joinTokenId } from "../../control/membership/join-tokens.js";
import { readBytesSync, readTextSync } from "../../storage/limited-read.js";
import { certificateEndMs } from "../../transport/credentials.js";
import { predatesCredentials, sha256, type TokenContents } from "../../transport/join-token.js";
import { parseSecretFile } from "../../transport/secret-text.js";
import { findAgent, readView } from "../client/agent-client.js";
import { cliFeatures } from "../features.js";
import type { Plan } from "./layout.js";
import { credentialFlags } from "./node-flags.js";

/** False for a node that has the cluster's credentials, so that repeating `setup` does not use up a token. */
export async function needsNewCredentials(plan: Plan, token: TokenContents): Promise<boolean> {
  const { cert, ca, secret } = credentialFiles;
  // A witness has no CA key, and cannot ask for a renewal once its certificate has expired.
  if (plan.role === "witness" && certificateEndMs(readTextSync(cert)) <= Date.now()) return true;
  const id = joinTokenId(sha256(token.secret));
  if (id === plan.tokenId) return false;
  const own = { secrets: parseSecretFile(readBytesSync(secret), secret).secrets, caHash: sha256(readTextSync(ca)) };
  if (token.caHash !== own.caHash || predatesCredentials(token.secret, own)) return true;
  // Only the cluster knows of new passwords.
  for (const host of token.addresses) {
    try {
      const agent = await findAgent({ host, ...credentialFlags });
      const view = await readView(agent);
      if (!view.quorum) continue;
      if (cliFeatures.parts.some((feature) => feature.hasStaleCredentials?.(view, plan.nodeId))) return true;
      // An earlier run may have ended after it had used the token.
      return (await agent.call("listTokens", {})).some((row) => row.id === id && row.used_by.includes(plan.nodeId));
    } catch {
      // Another node may answer.
    }
  }
  return false;
}
