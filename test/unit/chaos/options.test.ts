import assert from "node:assert/strict";
import { test } from "node:test";
import { readOptions } from "../../chaos/options.js";

test("--minutes, --seed, --nodes and --json are parsed, and the default mode is quorum", () => {
  const options = readOptions(["--minutes", "5", "--seed", "7", "--nodes", "5", "--json"]);
  assert.ok(options !== null);
  assert.deepEqual(
    [options.minutes, options.seed, options.names, options.mode, options.json],
    [5, 7, ["a", "b", "c", "d", "e"], "quorum", true],
  );
});

test("an invalid option is refused with its allowed values", () => {
  assert.throws(() => readOptions(["--nodes", "2"]), /--nodes takes a whole number from 3 to 7, not "2"/);
  assert.throws(() => readOptions(["--only", "hostDies,meteor"]), /--only knows hostDies, .*, not "meteor"/);
  assert.throws(() => readOptions(["--mode", "sync"]), /--mode knows quorum, async, not "sync"/);
  assert.throws(() => readOptions(["--network", "wifi"]), /--network knows namespaces, loopback, not "wifi"/);
});

test("restores and upgrades leave out the faults that a stopped cluster refuses", () => {
  const options = readOptions(["--upgrades"]);
  assert.deepEqual(
    [options?.generations, options?.accidents, options?.only.includes("modeChanges")],
    ["upgrade", [], false],
  );
  assert.throws(() => readOptions(["--restores"]), /--restores needs --backups/);
  assert.throws(() => readOptions(["--upgrades", "--rotate"]), /--rotate cannot be used with --upgrades/);
});

test("--witness means two data nodes, and only then can a witness die", () => {
  const options = readOptions(["--witness"]);
  assert.deepEqual([options?.names, options?.only.includes("witnessDies")], [["a", "b"], true]);
  assert.equal(readOptions([])?.only.includes("witnessDies"), false);
  assert.throws(() => readOptions(["--witness", "--nodes", "3"]), /--witness cannot be used with --nodes/);
});

test("--defaults refuses or leaves out whatever changes a setting", () => {
  assert.equal(readOptions(["--defaults"])?.only.includes("modeChanges"), false);
  assert.throws(() => readOptions(["--defaults", "--lease", "1000"]), /--defaults cannot be used with --lease/);
  assert.throws(() => readOptions(["--defaults", "--mode", "async"]), /--defaults cannot be used with --mode async/);
});

test("--help starts no run", () => {
  assert.equal(readOptions(["--help"]), null);
});
