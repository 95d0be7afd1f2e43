import assert from "node:assert/strict";
import { test } from "node:test";
import type { CliError } from "../../../../src/cli/errors.js";
import { type WitnessFlags, witnessConfig } from "../../../../src/cli/service/witness.js";

const flags: WitnessFlags = {
  stateDir: "/var/lib/w",
  nodeId: "w",
  peers: "a=10.0.0.1:7400,w=10.0.0.3:7400",
  raftPort: 7400,
  httpPort: 0,
  listenAddresses: "*",
  logLevel: "info",
  maximumLagOnFailover: 1024,
};

test("a witness never bootstraps a cluster, and is configured from its options", () => {
  const config = witnessConfig(flags);
  assert.deepEqual([config.kind, config.bootstrap, config.advertiseDsn], ["witness", false, ""]);
  assert.equal(config.stateDir, "/var/lib/w");
});

test("invalid witness options are refused with a hint", () => {
  const refusal = (change: Partial<WitnessFlags>) => {
    try {
      witnessConfig({ ...flags, ...change });
    } catch (error) {
      const { exitCode, message, hint } = error as CliError;
      return `${exitCode}: ${message}. ${hint}`;
    }
    return "accepted";
  };
  assert.equal(
    refusal({ peers: "a=10.0.0.1:7400" }),
    "2: --peers does not list w itself, so the other nodes would not know where to reach it. Add w=HOST:7400 to it.",
  );
  assert.equal(
    refusal({ peers: "w=10.0.0.1:7400" }),
    "2: --peers lists no data node. List the nodes of the cluster: a=HOST:7400,...",
  );
  assert.equal(refusal({ logLevel: "loud" }), '2: invalid log level "loud". Use one of: debug, info, warning, error.');
});
