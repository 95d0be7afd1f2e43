/**
 * The local socket next to PostgreSQL's own: one JSON line in, one JSON line out. The SQL functions and the CLI use it.
 * Only the server's own user may connect (mode 0600).
 */

import { existsSync } from "node:fs";
import { chmod, lstat, unlink } from "node:fs/promises";
import { createConnection, createServer, type Server, type Socket } from "node:net";
import { join } from "node:path";
import * as v from "valibot";
import { describeError } from "../../control/errors.js";
import { AgentError, CommandError } from "../errors.js";

export type CommandHandler = (command: string, args: Readonly<Record<string, unknown>>) => Promise<unknown>;

/** Holds the largest cluster configuration. */
const maxRequestBytes = 256 * 1024;
const idleTimeoutMs = 60_000;
/** sockaddr_un.sun_path on Linux, less the terminating zero. */
const maxPathBytes = 107;

/** An array has keys too, so it must be rejected explicitly. */
const argsSchema = v.pipe(
  v.unknown(),
  v.check((value) => !Array.isArray(value)),
  v.record(v.string(), v.unknown()),
);
const requestSchema = v.object({ command: v.string(), args: v.optional(argsSchema, {}) });

export function localSocketPath(socketDirectory: string, port: number): string {
  return join(socketDirectory, `.s.pg_replica.${port}`);
}

export class LocalSocket {
  #server: Server | null = null;
  readonly #sockets = new Set<Socket>();

  constructor(
    readonly path: string,
    readonly handle: CommandHandler,
    readonly onProblem: (text: string) => void,
  ) {}

  /** The caller holds the state directory's lock, so an existing socket file is left over from an earlier agent. */
  async start(): Promise<void> {
    if (Buffer.byteLength(this.path) > maxPathBytes) {
      throw new AgentError(
        "socket-path",
        `socket path "${this.path}" is longer than ${maxPathBytes} bytes`,
        "Use a shorter unix_socket_directories.",
      );
    }
    if (await answers(this.path)) {
      throw new AgentError(
        "socket-in-use",
        `another agent is listening on ${this.path}`,
        "Stop it, or use another port.",
      );
    }
    await refuseOther(this.path);
    await unlink(this.path).catch((error: NodeJS.ErrnoException) => {
      if (error.code !== "ENOENT") throw error;
    });
    const server = createServer((socket) => this.accept(socket));
    await new Promise<void>((resolve, reject) => {
      server.once("error", reject);
      server.listen(this.path, () => {
        server.off("error", reject);
        server.on("error", (error) => this.onProblem(`local socket: ${error.message}`));
        resolve();
      });
    });
    this.#server = server;
    await chmod(this.path, 0o600);
  }

  /** Re-creates the socket if it was removed, for example by a cleanup of temporary directories. */
  async restore(): Promise<void> {
    if (existsSync(this.path)) return;
    // Clients that are already connected still get their replies.
    this.#server?.close();
    this.#server = null;
    try {
      await this.start();
    } catch (error) {
      this.onProblem(`could not re-create the local socket after it was removed: ${describeError(error)}`);
    }
  }

  async stop(): Promise<void> {
    for (const socket of this.#sockets) socket.destroy();
    await new Promise<void>((resolve) => (this.#server === null ? resolve() : this.#server.close(() => resolve())));
  }

  /** Serves one request. */
  accept(socket: Socket): void {
    this.#sockets.add(socket);
    let buffer = "";
    let busy = false;
    socket.setEncoding("utf8");
    socket.setTimeout(idleTimeoutMs, () => socket.destroy());
    socket.on("close", () => this.#sockets.delete(socket));
    // The client has disconnected, so the error cannot be reported.
    socket.on("error", () => socket.destroy());
    socket.on("data", (text: string) => {
      // The rest of an oversized request is discarded, so that its sender gets to read the error.
      if (busy) return;
      buffer += text;
      if (buffer.length > maxRequestBytes) {
        busy = true;
        socket.end(
          `${JSON.stringify(failure(new CommandError("too-large", `a request is at most ${maxRequestBytes} bytes`)))}\n`,
        );
        return;
      }
      const end = buffer.indexOf("\n");
      if (end < 0) return;
      busy = true;
      const line = buffer.slice(0, end);
      this.#answer(line).then((answer) => socket.end(`${JSON.stringify(answer)}\n`));
    });
  }

  async #answer(line: string): Promise<unknown> {
    try {
      const { command, args } = parseRequest(line);
      return { ok: true, result: await this.handle(command, args) };
    } catch (error) {
      return failure(error);
    }
  }
}

/** @throws CommandError */
function parseRequest(line: string): v.InferOutput<typeof requestSchema> {
  let value: unknown;
  try {
    value = JSON.parse(line);
  } catch {
    throw new CommandError("bad-request", "the request is not JSON", "", "22023");
  }
  const request = v.safeParse(requestSchema, value);
  if (request.success) return request.output;
  throw new CommandError("bad-request", "a request must be a JSON object with a command and args", "", "22023");
}

export function failure(error: unknown): {
  ok: false;
  error: { code: string; message: string; hint: string; sqlstate: string };
} {
  if (error instanceof CommandError) {
    return {
      ok: false,
      error: { code: error.code, message: error.message, hint: error.hint, sqlstate: error.sqlstate },
    };
  }
  return { ok: false, error: { code: "internal", message: describeError(error), hint: "", sqlstate: "XX000" } };
}

/** Rejects a path that holds anything but a stale socket, so that nothing else is removed. */
async function refuseOther(path: string): Promise<void> {
  const found = await lstat(path).catch((error: NodeJS.ErrnoException) => {
    if (error.code === "ENOENT") return null;
    throw new AgentError(
      "socket-path",
      `could not listen on the agent's socket: ${error.message}`,
      "Check unix_socket_directories.",
    );
  });
  if (found === null || found.isSocket()) return;
  throw new AgentError(
    "socket-path",
    `"${path}" exists but is not a socket`,
    "Move or remove the file; the agent needs this path.",
  );
}

function answers(path: string): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = createConnection(path);
    socket.on("connect", () => {
      socket.destroy();
      resolve(true);
    });
    // A refused connection or a missing file means that no agent is listening.
    socket.on("error", () => resolve(false));
  });
}
