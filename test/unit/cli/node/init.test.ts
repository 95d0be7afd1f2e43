import assert from "node:assert/strict";
import { test } from "node:test";
import { nextSteps } from "../../../../src/cli/node/init.js";

test("init asks for CONFIG_OPTION only if the server would not find its configuration file", () => {
  const advice = (configFile: string) => nextSteps({ nodeId: "a", pgdata: "/data", configFile }, "/bin");
  assert.doesNotMatch(advice("/data/postgresql.conf"), /config-file/);
  for (const file of ["/etc/postgresql.conf", "/data/other.conf"])
    assert(advice(file).includes(`CONFIG_OPTION=--config-file=${file}`));
});
