import "../../../support/features.js";
import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { decodeCommand, decodeState, encodeCommand, encodeState } from "../../../../src/control/consensus/codec.js";
import { applyCommand } from "../../../../src/control/consensus/state.js";
import type { ControlState } from "../../../../src/control/state/control-state.js";
import { emptyControlState } from "../../../../src/control/state/control-state.js";
import type { CommandBody } from "../../../../src/control/state/entries.js";

/** Passes every command and state through its encoding, as the log and snapshots do. Returns "ok" or the error code. */
function cluster(): (body: CommandBody, atMs?: number) => string {
  let state: ControlState = { ...emptyControlState(), clusterId: "test" };
  return (body, atMs = 0) => {
    const applied = applyCommand(state, decodeCommand(encodeCommand({ ...body, atMs, by: "a" })), {
      term: 1,
      index: 1,
    });
    if (!applied.outcome.ok) assert.equal(applied.state, state);
    state = decodeState(encodeState(applied.state));
    return applied.outcome.ok ? "ok" : applied.outcome.code;
  };
}

const create = (hash: string, uses = 1): CommandBody => ({ type: "createJoinToken", hash, uses, expiresMs: 100 });
const claim = (hash: string, machine: string): CommandBody => ({ type: "claimJoinToken", hash, machine, node: "n" });

test("a token admits its first claimants, repeatedly, until it expires or is revoked", async () => {
  const event = fc.tuple(fc.constantFrom("m1", "m2", "m3", "m4", "m5", "create", "revoke"), fc.nat(110));
  const property = fc.property(fc.integer({ min: 1, max: 3 }), fc.array(event, { maxLength: 20 }), (uses, events) => {
    const apply = cluster();
    const admitted = new Set<string>();
    let isRevoked = false;
    const expected = (machine: string, atMs: number) => {
      if (isRevoked) return "join-token-revoked";
      if (atMs >= 100) return "join-token-expired";
      if (admitted.size < uses) admitted.add(machine);
      return admitted.has(machine) ? "ok" : "join-token-used";
    };
    apply(create("t", uses));
    for (const [what, atMs] of events) {
      // A duplicated proposal must not reset the token.
      if (what === "create") apply(create("t", uses));
      else if (what === "revoke") isRevoked = apply({ type: "revokeJoinToken", hash: "t" }) === "ok";
      else assert.equal(apply(claim("t", what), atMs), expected(what, atMs));
    }
  });
  await fc.assert(property, { seed: 1, numRuns: 200 });
});

test("the number of tokens is bounded, and only spent ones are evicted", () => {
  const apply = cluster();
  for (let index = 0; index < 64; index++) assert.equal(apply(create(`t${index}`)), "ok");
  assert.equal(apply(create("extra")), "too-many-tokens");
  apply(claim("t7", "m"));
  assert.equal(apply(create("extra")), "ok");
  assert.equal(apply(claim("t7", "other")), "join-token-unknown");
  assert.equal(apply(claim("t0", "other")), "ok");
});

test("a snapshot without tokens has no field for them, which 0.1.0 would reject", () => {
  assert.doesNotMatch(Buffer.from(encodeState(emptyControlState())).toString(), /joinTokens/);
});
