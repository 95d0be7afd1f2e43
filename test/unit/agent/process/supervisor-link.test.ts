import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import type { Duplex } from "node:stream";
import { text } from "node:stream/consumers";
import { test } from "node:test";

/** Waits for the end of its standard input, and then writes to the supervisor before it has read anything. */
const busyAgent = `
  import { readFileSync } from "node:fs";
  import { SupervisorLink } from "${new URL("../../../../src/agent/process/supervisor-link.js", import.meta.url)}";
  const events = [];
  const link = new SupervisorLink({
    onShutdown: () => events.push("shutdown"),
    onReleased: ({ gone }) => events.push("released " + gone),
    onSupervisorGone: () => process.stdout.write([...events, "supervisor gone"].join(), () => process.exit(0)),
  });
  readFileSync(0);
  link.log("info", "too late");
`;

/** Returns the events that the agent sees if the supervisor sends `last` and exits. */
async function eventsAfter(last: object): Promise<string[]> {
  const agent = spawn(process.execPath, ["--input-type=module", "-e", busyAgent], {
    stdio: ["pipe", "pipe", "inherit", "pipe", "pipe"],
  });
  const supervisor = agent.stdio[3] as Duplex;
  supervisor.write(`${JSON.stringify(last)}\n`, () => supervisor.destroy());
  await once(supervisor, "close");
  agent.stdin?.end();
  return (await text(agent.stdout as Duplex)).split(",");
}

test("the supervisor's last message is delivered although a write to it has failed", async () => {
  assert.deepEqual(await eventsAfter({ type: "shutdown" }), ["shutdown", "supervisor gone"]);
  const released = { type: "released", token: "1.1", backends: 0, gone: true };
  assert.deepEqual(await eventsAfter(released), ["released true", "supervisor gone"]);
});
