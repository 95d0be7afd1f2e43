import assert from "node:assert/strict";
import { homedir } from "node:os";
import { resolve } from "node:path";
import { test } from "node:test";
import { Command } from "commander";
import { addNodeOptions, type NodeFlags, nodeSettings, normalizeFlags } from "../../../src/cli/node/node-options.js";
import { withDataDirectory } from "../../../src/cli/options/options.js";
import { normalizePaths } from "../../../src/cli/options/paths.js";
import { bytes, isEnabledInEnvironment, milliseconds, seconds } from "../../../src/cli/options/values.js";

function settingsFor(...args: string[]): Record<string, string> {
  const command = addNodeOptions(withDataDirectory(new Command().exitOverride().configureOutput({ writeErr() {} })));
  normalizePaths(command.parse(["-D", "/data", "--node-id", "a", ...args], { from: "user" }));
  return nodeSettings(normalizeFlags(command.opts<NodeFlags>()), true);
}

test("durations and sizes accept units and reject ambiguous numbers", () => {
  assert.deepEqual(["90", "90s", " 1.5 min", "90000MS"].map(seconds(1, 3600)), [90, 90, 90, 90]);
  assert.deepEqual(["1048576", "1MB", "1m", "1024 KiB"].map(bytes(0, 2 ** 30)), Array(4).fill(2 ** 20));
  for (const text of ["", "3", "3,000", "3.000", "-3s", "3MB", "1h"]) {
    assert.throws(() => milliseconds(500, 600_000)(text), /Expected a duration from 500/, text);
  }
});

test("ordinary spellings of an option give the same settings as the canonical one", () => {
  const cases = [
    ["--failover-timeout-ms=5000", "--failover-timeout-ms=5s"],
    [
      "--peers=a=h:7400,b=[::2]:7400",
      "--peers=a = h, b=[::2],",
      "--peers=a=h\r\nb=[::2]",
      "--set=pg_replica.peers=a=h;b=[::2]",
    ],
    ["--set=work_mem=8MB", "--set=Work-Mem = '8MB'"],
    ["--set=shared_preload_libraries=x, pg_replica", "--set=shared_preload_libraries='x'"],
    [`--secret-file=${resolve("secret")}`, "--secret-file=secret"],
    [`--secret-file=${homedir()}/s`, "--secret-file=~/s", "--set=pg_replica.secret_file=~/s"],
  ];
  for (const [canonical = "", ...variants] of cases) {
    for (const variant of variants) assert.deepEqual(settingsFor(variant), settingsFor(canonical), variant);
  }
});

test("an unusable option is rejected with its cause", () => {
  const cases: Array<[string, RegExp]> = [
    ["--peers=DB2=h", /lower case: use "db2"/],
    ["--peers=a=fd00::2:7400", /must be in brackets/],
    ["--peers=a=http://h:8008", /not a URL/],
    ["--peers=a=h,b=h", /both at h:7400/],
    ["--set=include=/etc/x", /not a parameter name/],
    ["--pgdata=", /--pgdata is empty/],
    ["--advertise-dsn=host=h password=hunter2", /^(?!.*hunter2).*contains a password/],
  ];
  for (const [option, cause] of cases) assert.throws(() => settingsFor(option), cause);
});

test("a switch in the environment can be turned off", (t) => {
  t.after(() => delete process.env.SWITCH);
  const read = (value: string) => {
    process.env.SWITCH = value;
    return isEnabledInEnvironment("SWITCH");
  };
  assert.deepEqual(["on", "1", "", "off", "False", "0"].map(read), [true, true, true, false, false, false]);
  assert.throws(() => read("maybe"), /invalid value for SWITCH/);
});
