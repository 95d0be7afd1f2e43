import assert from "node:assert/strict";
import { test } from "node:test";
import { type CloneRequest, chooseCloneSources } from "../../../src/control/clone-source.js";

const standbys = [
  { node: "b", replayLsn: "0/F0" },
  { node: "c", replayLsn: "0/100" },
];
const defaults = { requested: undefined, hasCommand: false, prefersStandby: false, isRetry: false, primary: "a" };
const configured = { hasCommand: true, prefersStandby: true };

for (const [request, expected] of [
  [{}, "primary"],
  [configured, "command c primary"],
  [{ ...configured, isRetry: true }, "primary"],
  [{ ...configured, requested: "command" }, "command"],
  [{ ...configured, requested: "primary" }, "primary"],
  [{ ...configured, requested: "a" }, "primary"],
  [{ ...configured, requested: "b" }, "b"],
  [{ requested: "standby" }, "c"],
  [{ requested: "gone" }, ""],
  [{ requested: "gone", isRetry: true }, "primary"],
] satisfies Array<[Partial<CloneRequest>, string]>) {
  test(`the clone sources for ${JSON.stringify(request)} are [${expected}]`, () => {
    const sources = chooseCloneSources({ ...defaults, ...request }, standbys);
    assert.equal(
      sources.map((source) => (source.kind === "standby" ? source.standby.node : source.kind)).join(" "),
      expected,
    );
  });
}
