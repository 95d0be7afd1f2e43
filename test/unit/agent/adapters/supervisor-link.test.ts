import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import type { Duplex } from "node:stream";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import * as v from "valibot";
import { configSchema } from "../../../../src/agent/adapters/supervisor-link.js";
import { describeError } from "../../../../src/control/errors.js";
import { tagNames } from "../../../../src/control/state/tags.js";
import { waitFor } from "../../../harness/wait.js";
import { tags } from "../../control/fixtures.js";

const linkModule = new URL("../../../../src/agent/adapters/supervisor-link.js", import.meta.url);

/** Waits for the end of its standard input, and then writes to the supervisor before it has read anything. */
const busyAgent = `
  import { readFileSync } from "node:fs";
  import { SupervisorLink } from "${linkModule}";
  const events = [];
  const link = new SupervisorLink({
    onShutdown: () => events.push("shutdown"),
    onProtocolError: (text) => events.push(text),
    onReleased: ({ gone }) => events.push("released " + gone),
    onSupervisorGone: () => process.stdout.write([...events, "supervisor gone"].join(), () => process.exit(0)),
  });
  readFileSync(0);
  link.log("info", "too late");
`;

/** Logs two lines. */
const loggingAgent = `
  import { SupervisorLink } from "${linkModule}";
  const link = new SupervisorLink({ onSupervisorGone: () => process.exit(0) });
  link.log("info", "first");
  link.log("warning", "second");
`;

function start(program: string) {
  const agent = spawn(process.execPath, ["--input-type=module", "-e", program], {
    stdio: ["pipe", "pipe", "pipe", "pipe", "pipe"],
  });
  return { agent, supervisor: agent.stdio[3] as Duplex, stderr: text(agent.stderr as Duplex) };
}

/** Returns the events that the agent sees, and its standard error, if the supervisor sends `last` and exits. */
async function runAfter(last: object): Promise<{ events: string[]; stderr: string }> {
  const { agent, supervisor, stderr } = start(busyAgent);
  supervisor.write(`${JSON.stringify(last)}\n`, () => supervisor.destroy());
  await once(supervisor, "close");
  agent.stdin?.end();
  return { events: (await text(agent.stdout as Duplex)).split(","), stderr: await stderr };
}

test("neither the supervisor's last message nor a log line is lost if a write to it fails", async () => {
  const stderr = "pg_replica: info: too late\n";
  assert.deepEqual(await runAfter({ type: "shutdown" }), { events: ["shutdown", "supervisor gone"], stderr });
  const released = { type: "released", token: "1.1", backends: 0, gone: true };
  assert.deepEqual(await runAfter(released), { events: ["released true", "supervisor gone"], stderr });
});

test("the configuration of a library that is too old is reported as that, and not quoted", async () => {
  const { events } = await runAfter({ type: "config", config: { nodeId: "a" } });
  assert.equal(events[0], "the server has loaded a library of pg_replica that this agent cannot work with");
});

test("only the log lines that the supervisor had not handled at its exit go to standard error", async () => {
  const { supervisor, stderr } = start(loggingAgent);
  const messages: Array<{ type: string; id?: number }> = [];
  createInterface(supervisor).on("line", (line) => messages.push(JSON.parse(line)));
  await waitFor("both lines and their receipts", () => messages.length === 4);
  const reply = { type: "replay", id: messages[1]?.id, lsn: "0/0", timeline: 0, atEnd: false };
  supervisor.write(`${JSON.stringify(reply)}\n`, () => supervisor.destroy());
  assert.equal(await stderr, "pg_replica: warning: second\n");
});

test("the library reads and sends every tag that an operator can set, and no other", () => {
  const guc = readFileSync("extension/config/guc.c", "utf8");
  const found = (pattern: RegExp) => new Set(guc.match(pattern));
  const sent = tagNames.filter((name) => name !== "delayed");
  assert.deepEqual(found(/(?<=\(json, ")\w+/g), new Set(["tags", ...sent]));
  // The site has its own setting, and custom tags have a prefix.
  const named = sent.filter((name) => name !== "site" && name !== "custom");
  const spelled = named.map((name) => name.replace(/[A-Z]/g, "_$&").toLowerCase());
  assert.deepEqual(found(/(?<=strcmp\(name, ")\w+/g), new Set(spelled));
});

test("the library's tags are checked and gain the implied ones, and a newer library's are ignored", () => {
  const received = (given: object) => v.parse(configSchema.entries.tags, { ...tags, ...given });
  const known = { novote: true, site: "east", custom: { rack: "r1" } };
  assert.deepEqual(received({ ...known, newer: true }), { ...tags, ...known, nofailover: true });
  assert.throws(
    () => received({ nosync: "yes" }),
    (error) => describeError(error) === 'field "nosync" is missing or invalid',
  );
});
