// The supervisor's relay of the agent's log messages.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { waitFor } from "../../harness/wait.js";
import { FakeAgentServer } from "./server.js";

test("the supervisor renews the lease while the server log is blocked, and logs the backlog afterwards", async (t) => {
  const server = await FakeAgentServer.create({ logging_collector: "on", log_filename: "collected.log" });
  t.after(() => server.destroy());
  await server.start();
  await server.makeWritable();
  const postmaster = server.postmasterPid();
  // The logging collector is the postmaster's first child.
  const collector = Number.parseInt(readFileSync(`/proc/${postmaster}/task/${postmaster}/children`, "utf8"), 10);
  assert.match(readFileSync(`/proc/${collector}/cmdline`, "utf8"), /logger/);
  // More than the collector's pipe holds. Each message spans two chunks of its protocol.
  const messages = Array.from({ length: 12 }, (_, number) => `${number} ${"x".repeat(7000)}`);
  process.kill(collector, "SIGSTOP");
  try {
    await server.say(...messages.map((message) => ({ type: "log", level: "warning", message })));
    assert.ok(Number((await server.renew("1.1", 60_000)).remainingMs) > 0);
  } finally {
    process.kill(collector, "SIGCONT");
  }
  await waitFor("the backlog", () => messages.every((message) => server.read("log/collected.log").includes(message)));
});
