/** Bugs in choosing the standbys that logical replication waits for. */
import { bug, leaseMs, type Mutant } from "./mutant.js";
import { lagging } from "./scenarios.js";

const streaming = {
  ...lagging,
  retention: true,
  permitRollbackChance: 0,
  quorum: false,
  warmUpMs: 3 * leaseMs,
  writeEveryMs: 20,
  dataPartitionEveryMs: 2 * leaseMs,
};
const rules = "src/control/successors.js";

export const streams: readonly Mutant[] = [
  bug(
    "streams-no-patience",
    "5g",
    "Logical replication stops waiting for a standby as soon as it is behind.",
    rules,
    { "Math.max(10_000, leaseMs)": "0" },
    streaming,
  ),
];
