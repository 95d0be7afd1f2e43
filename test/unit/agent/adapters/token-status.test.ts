import assert from "node:assert/strict";
import { test } from "node:test";
import { recordFingerprint, statusUnder } from "../../../../src/agent/adapters/provisioning/token-status.js";
import { decodeState, encodeState } from "../../../../src/control/consensus/codec.js";
import type { JoinToken } from "../../../../src/control/state/member.js";
import { generateTokenSecret, predatesCredentials, sha256 } from "../../../../src/transport/join-token.js";
import { steadyCluster } from "../../control/fixtures.js";

const [old, fresh] = [Buffer.from("old secret"), Buffer.from("new secret")];
const issuer = { secrets: [old], caHash: "ca" };
const rotated = { ...issuer, secrets: [fresh] };
const secret = generateTokenSecret(issuer);
const hash = sha256(secret);

function stored(fields: { seal?: string }): JoinToken {
  const cluster = steadyCluster();
  cluster.apply({ type: "createJoinToken", hash, expiresMs: 100, uses: 1, ...fields });
  return decodeState(encodeState(cluster.state)).joinTokens?.[0] as JoinToken;
}

test("a token is listed as revoked exactly when enrollment would reject it for a change of credentials", () => {
  const token = stored({ seal: recordFingerprint(hash, issuer) });
  for (const [now, expected] of [
    [issuer, "valid"],
    [{ ...issuer, secrets: [fresh, old] }, "valid"],
    [rotated, "revoked"],
    [{ ...issuer, caHash: "another" }, "revoked"],
  ] as const) {
    assert.equal(statusUnder(now, token, 0), expected);
    assert.equal(predatesCredentials(secret, now), expected === "revoked");
  }
});

test("a rotation does not change the status of an expired token, or of one without a fingerprint", () => {
  assert.equal(statusUnder(rotated, stored({ seal: recordFingerprint(hash, issuer) }), 100), "expired");
  assert.equal(statusUnder(rotated, stored({}), 0), "valid");
});
