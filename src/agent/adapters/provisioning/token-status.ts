/**
 * Tells whether a change of the cluster's secret or CA has ended a join token. The fingerprint that enrollment checks is
 * in the token's secret, which the cluster does not store, so the token's record has its own, in `seal`.
 */
import { createHmac } from "node:crypto";
import { joinTokenStatus } from "../../../control/membership/join-tokens.js";
import type { JoinToken } from "../../../control/state/member.js";
import type { TokenIssuer } from "../../../transport/join-token.js";

/** Enough to notice a change. It guards nothing. */
const fingerprintDigits = 6;

export function recordFingerprint(hash: string, { secrets, caHash }: TokenIssuer): string {
  const digest = createHmac("sha256", secrets[0] ?? "").update(`join token record ${hash} ${caHash}`);
  return digest.digest("hex").slice(0, fingerprintDigits);
}

export function statusUnder(issuer: TokenIssuer, token: JoinToken, nowMs: number): ReturnType<typeof joinTokenStatus> {
  const status = joinTokenStatus(token, nowMs);
  if (status !== "valid" || token.seal === undefined) return status;
  const isCurrent = issuer.secrets.some(
    (secret) => recordFingerprint(token.hash, { ...issuer, secrets: [secret] }) === token.seal,
  );
  return isCurrent ? status : "revoked";
}
