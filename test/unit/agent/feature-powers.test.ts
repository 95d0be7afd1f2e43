import "../../support/features.js";
import assert from "node:assert/strict";
import { test } from "node:test";
import { commandContextFor, memberFor, stepContextFor } from "../../../src/agent/feature-powers.js";
import { agentFeatures } from "../../../src/agent/features.js";
import { coreEntries } from "../../../src/control/state/entries.js";
import { checkFeatureGossip } from "../../../src/transport/fields.js";

const done = async () => "done";
const dangerous = { promote: done, follow: done, release: done, propose: done, createTransport: done };
const node = {
  submit: done,
  server: dangerous,
  lease: dangerous,
  driver: dangerous,
  network: { ...dangerous, request: done },
};
const succeeds = (work: Promise<unknown> | undefined) =>
  work?.then(
    () => true,
    (error: Error) => (/^the feature ".*" may not /.test(error.message) ? false : Promise.reject(error)),
  );

test("the features can propose only three of the core's entries", async () => {
  const proposed: string[] = [];
  for (const feature of agentFeatures.parts) {
    const { leader } = stepContextFor(feature, { leader: node } as never);
    const ways = [memberFor(feature, node as never, {} as never), commandContextFor(feature, node as never), leader];
    for (const type of Object.keys(coreEntries)) {
      const results = await Promise.all(ways.map((way) => succeeds(way?.submit({ type } as never))));
      if (results.includes(true)) proposed.push(`${feature.name}: ${type}`);
    }
  }
  assert.deepEqual(proposed, [
    "restores: stopCluster",
    "restores: commitGeneration",
    "major upgrades: stopCluster",
    "major upgrades: commitGeneration",
    "rotations: completeStep",
  ]);
});

test("a feature can propose its own entries, but not those of another", async () => {
  const allowed = agentFeatures.parts.map((feature) =>
    succeeds(memberFor(feature, node as never, {} as never).submit({ type: "poolerKey", digest: "a", valid: true })),
  );
  assert.deepEqual(
    await Promise.all(allowed),
    agentFeatures.parts.map(({ name }) => name === "poolers"),
  );
});

test("no feature can reach a promotion, the lease or a re-clone, on its own node or on another", async () => {
  for (const feature of agentFeatures.parts) {
    const member = memberFor(feature, node as never, {} as never);
    for (const given of [member.server, member.lease, member.driver, member.network])
      assert.deepEqual(
        Object.keys(dangerous).filter((name) => name in given),
        [],
      );
    const context = commandContextFor(feature, { askMember: done, recloneServer: done } as never);
    assert.throws(() => context.recloneServer(), /may not control the server/);
    for (const command of ["failover", "reinit", feature.commands[0] ?? ""]) {
      const attempts = [
        context.askMember({} as never, command, {}),
        member.network.request("", { kind: "command", command, args: {} }, 0, ""),
        stepContextFor(feature, { call: done } as never).call(command, {}),
      ];
      assert.deepEqual(await Promise.all(attempts.map(succeeds)), Array(3).fill(feature.commands.includes(command)));
    }
  }
});

test("a feature's gossip can neither replace a field of the core nor make peers reject the rest", () => {
  assert.deepEqual(checkFeatureGossip({ backup: { percent: 5 } }), { backup: { percent: 5 } });
  assert.throws(() => checkFeatureGossip({ backup: { percent: Number.NaN } }), { name: "ValiError" });
  assert.throws(() => checkFeatureGossip({ role: "primary" }), { name: "ValiError" });
});
