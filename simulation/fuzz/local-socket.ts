/** What a local user may write into the agent's socket: one answer of one line, and a command only when one was asked for. */

import { LocalSocket } from "../../src/agent/adapters/local-socket.js";
import { CommandError } from "../../src/agent/errors.js";
import type { Random } from "../engine/random.js";
import { exchange } from "./memory-socket.js";
import { damageBytes, damageJson } from "./mutations.js";
import { FuzzFailure, type FuzzOutcome } from "./outcome.js";

const requests: readonly object[] = [
  { command: "status", args: {} },
  { command: "failover", args: { target: "b", allow_data_loss: false } },
  { command: "remove", args: { node: "c" } },
  { command: "view" },
];
const requestBytes = requests.map((request) => Buffer.from(JSON.stringify(request)));

const ran: Array<{ readonly command: unknown; readonly args: unknown }> = [];
const local = new LocalSocket(
  "",
  (command, args) => {
    ran.push({ command, args });
    return command === "remove"
      ? Promise.reject(new CommandError("unknown-node", "there is no such node"))
      : Promise.resolve("done");
  },
  (problem) => {
    throw new FuzzFailure(problem);
  },
);

export async function fuzzLocalSocket(random: Random): Promise<FuzzOutcome> {
  ran.length = 0;
  const text = (await exchange(line(random), (socket) => local.accept(socket))).toString();
  const [command] = ran;
  if (text === "") return command === undefined ? "refused" : "prefix";
  const answer = JSON.parse(text) as { readonly ok?: unknown; readonly error?: { readonly code?: unknown } };
  if (text.indexOf("\n") !== text.length - 1 || typeof answer.ok !== "boolean")
    throw new FuzzFailure(`answers ${text}`);
  if (answer.error?.code === "internal") throw new FuzzFailure(text);
  if (command === undefined) return answer.ok ? fail("ran nothing, and says that it did") : "refused";
  const { args } = command;
  if (
    ran.length > 1 ||
    typeof command.command !== "string" ||
    args === null ||
    typeof args !== "object" ||
    Array.isArray(args)
  )
    throw new FuzzFailure("not a request");
  return "forged";
}

function line(random: Random): Buffer {
  const which = random.integer(0, requests.length - 1);
  const kind = random.uniform();
  if (kind < 0.5) return Buffer.from(`${JSON.stringify(damageJson(requests[which], random))}\n`);
  if (kind < 0.997) return Buffer.concat([damageBytes(requestBytes[which]!, random), Buffer.from("\n")]);
  return Buffer.from(`{"command":"x","args":{"a":${"[".repeat(random.integer(1, 100_000))}\n`);
}

function fail(why: string): never {
  throw new FuzzFailure(why);
}
