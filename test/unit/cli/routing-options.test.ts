import "../../support/features.js";
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Terminal } from "../../../src/cli/output/terminal.js";
import { buildProgram } from "../../../src/cli/program.js";
import { haproxyConfig } from "../../../src/cli/routing/haproxy.js";
import type { NodeView } from "../../../src/control/view/node-view.js";

function parse(path: readonly string[], ...args: string[]) {
  let command = buildProgram({} as Terminal);
  for (const name of path) command = command.commands.find((one) => one.name() === name) ?? assert.fail(name);
  command.parseOptions(args);
  return command.opts();
}

test("routing options accept lists and keywords as people type them", () => {
  const setup = ["proxy", "setup"];
  assert.deepEqual(parse(setup, "-U", "a, b", "c", "-U", '"d,e"').user, ["a", "b", "c", "d,e"]);
  assert.equal(parse(setup, "--bind", "127.0.0.1, ::1").bind, "127.0.0.1,::1");
  assert.equal(parse(setup, "--pool-mode", "Session").poolMode, "session");
  assert.equal(parse(setup).poolMode, undefined, "a repeated run keeps the mode");
  assert.equal(parse(["uri"], "--driver", "JDBC").driver, "jdbc");
});

test("--bind cannot add a line to the HAProxy configuration", () => {
  const view = { members: [{ name: "a" }] } as unknown as NodeView;
  assert.throws(() => haproxyConfig(view, { bind: "*:1\nbind *", port: 1, replicaPort: 2 }), /invalid --bind/);
});
