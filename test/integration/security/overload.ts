// Gives one agent on the loopback address more work than it can do, through all of its entrances at once.
// The argument is a `Target` as JSON. It goes on for `durationMs`, and up to a minute longer until each kind of client has
// seen a reply. It then sends its parent the kinds that have seen none.
import { connect, type Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { type ConnectionOptions, connect as connectTls } from "node:tls";
import { waitUntil } from "../../../src/cli/client/wait-until.js";
import type { TlsFiles } from "../../../src/transport/credentials.js";
import { rpcRequest } from "../../../src/transport/rpc-client.js";

export interface Target {
  readonly httpPort: number;
  readonly raftPort: number;
  readonly socketPath: string;
  readonly token: string;
  readonly secret: string;
  readonly tls: TlsFiles;
  readonly durationMs: number;
}

const target: Target = JSON.parse(process.argv[2] ?? "");
const host = "127.0.0.1";
const unanswered = new Set<string>();
const head = (line: string, more = "") => `${line} HTTP/1.1\r\nAuthorization: Bearer ${target.token}\r\n${more}\r\n`;

/** Runs `count` clients, each of which starts again when it ends. */
function clients(name: string, count: number, run: (replied: () => void) => Promise<unknown>): void {
  unanswered.add(name);
  const repeat = async () => {
    for (; ; await sleep(20)) await run(() => unanswered.delete(name)).catch(() => undefined);
  };
  for (let number = 0; number < count; number++) void repeat();
}

function closed(socket: Socket): Promise<unknown> {
  return new Promise((resolve) => socket.on("error", () => undefined).on("close", resolve));
}

/** The test's well-behaved clients have another address. */
function https(options: ConnectionOptions = {}) {
  const socket = connect({ host, port: target.httpPort, localAddress: "127.0.0.66" });
  return connectTls({ socket, host, ca: target.tls.ca, ...options });
}

/** Writes `text` as fast as the agent takes it. */
function pour(socket: Socket, text: string): Promise<unknown> {
  const bytes = Buffer.from(text.repeat(Math.ceil(65_536 / text.length)));
  const write = (error?: Error | null) => error || socket.write(bytes, (failure) => setImmediate(write, failure));
  write();
  return closed(socket);
}

clients("pipelining without reading", 8, (replied) =>
  pour(https().once("secureConnect", replied), head("GET /metrics")),
);
clients("requests in quick succession", 32, (replied) => {
  const socket = https();
  const ask = () => socket.write(head("GET /metrics"));
  ask();
  return closed(socket.on("data", (data: Buffer) => data.includes("HTTP/1.1 200") && [replied(), ask()]));
});
clients("slow readers of the page", 8, (replied) => {
  const socket = https().once("readable", replied);
  socket.write(head("GET /ui/page.js").repeat(16));
  return closed(socket);
});
clients("event streams", 40, (replied) => {
  const socket = https().once("readable", replied);
  socket.write(head("GET /events"));
  return closed(socket);
});
clients("endless bodies in tiny chunks", 4, (replied) => {
  const socket = https().once("data", replied);
  socket.write(head("POST /pooler", "Transfer-Encoding: chunked\r\n"));
  return pour(socket, "1\r\n \r\n");
});
clients("TLS renegotiation", 4, (replied) => {
  const socket = https({ maxVersion: "TLSv1.2" }).resume();
  const again = () => socket.renegotiate({}, () => setImmediate(again));
  return closed(socket.once("secureConnect", () => [replied(), setImmediate(again)]));
});
clients("peers without a certificate", 4, (replied) => {
  const socket = connect({ host, port: target.raftPort, localAddress: "127.0.0.66" });
  return closed(connectTls({ socket, host, ca: target.tls.ca }, replied).resume());
});
for (const command of ["view", "check"]) {
  const options = {
    host,
    port: target.raftPort,
    secret: Buffer.from(target.secret),
    tls: target.tls,
    timeoutMs: 30_000,
  };
  clients(`remote ${command}`, 4, (replied) =>
    rpcRequest(options, { kind: "command", command, args: {} }).then(replied),
  );
  clients(`local ${command}`, 64, (replied) => {
    const socket = connect(target.socketPath).once("data", replied);
    socket.write(`${JSON.stringify({ command })}\n`);
    return closed(socket);
  });
}

process.on("disconnect", () => process.exit(1));
await sleep(target.durationMs);
await waitUntil(60_000, 100, async () => unanswered.size === 0);
process.send?.([...unanswered], () => process.exit(0));
