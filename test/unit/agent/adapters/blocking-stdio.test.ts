import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { constants } from "node:fs";
import { test } from "node:test";

test("using stderr leaves the server's log pipe blocking", () => {
  const script = `
    import { readFileSync } from "node:fs";
    import { keepStdioBlocking } from "${new URL("../../../../src/agent/adapters/blocking-stdio.js", import.meta.url)}";
    keepStdioBlocking();
    process.stderr.write("a log line");
    console.log(/flags:\\s*(\\d+)/.exec(readFileSync("/proc/self/fdinfo/2", "utf8"))[1]);`;
  const flags = execFileSync(process.execPath, ["--input-type=module", "-e", script], {
    stdio: "pipe",
    encoding: "utf8",
  });
  assert.match(flags, /^\d+\n$/);
  assert.equal(Number.parseInt(flags, 8) & constants.O_NONBLOCK, 0);
});
