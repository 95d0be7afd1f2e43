/**
 * The local socket next to PostgreSQL's own: one JSON line in, one JSON line out. The SQL functions and the CLI use it.
 * Only the server's own user may connect (mode 0600).
 */

import { existsSync } from "node:fs";
import { chmod, lstat, unlink } from "node:fs/promises";
import { createConnection, createServer, type Server } from "node:net";
import { join } from "node:path";
import type { Duplex } from "node:stream";
import * as v from "valibot";
import { describeError } from "../../control/errors.js";
import { PacedSocket, sliceBytes } from "../../transport/paced-socket.js";
import { turns } from "../../transport/turns.js";
import { AgentError, CommandError } from "../errors.js";

export type CommandHandler = (command: string, args: Readonly<Record<string, unknown>>) => Promise<unknown>;

/** Holds the largest cluster configuration. */
const maxRequestBytes = 256 * 1024;
const idleTimeoutMs = 60_000;
/** Each session that calls an SQL function has one for the duration of the call. */
export const maxConnections = 1024;
/** For the unfinished requests of all connections together. */
export const maxBufferedBytes = 16 * 1024 * 1024;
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
  readonly #sockets = new Set<Duplex>();
  /** The connections whose command is not running, oldest first, each with the size of its unfinished request. */
  readonly #idle = new Map<Duplex, number>();
  #bufferedBytes = 0;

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
    const server = createServer({ highWaterMark: sliceBytes }, (socket) =>
      this.accept(new PacedSocket(socket, turns.of("local input")).setTimeout(idleTimeoutMs)),
    );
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
  accept(socket: Duplex): void {
    this.#sockets.add(socket);
    let buffer = "";
    let busy = false;
    socket.setEncoding("utf8");
    socket.on("timeout", () => socket.destroy());
    socket.on("close", () => this.#drop(socket));
    // The client has disconnected, so the error cannot be reported.
    socket.on("error", () => socket.destroy());
    socket.on("data", (text: string) => {
      // The rest of an oversized request is discarded, so that its sender gets to read the error.
      if (busy) return;
      const end = text.indexOf("\n");
      buffer += end < 0 ? text : text.slice(0, end);
      const isTooLarge = buffer.length > maxRequestBytes;
      if (end < 0 && !isTooLarge) return void this.#keepIdle(socket, buffer.length);
      busy = true;
      this.#leaveIdle(socket);
      const answered = isTooLarge ? Promise.resolve(failure(tooLarge())) : this.#answer(buffer);
      buffer = "";
      void answered.then((answer) => {
        if (socket.destroyed) return;
        socket.end(`${JSON.stringify(answer)}\n`);
        this.#keepIdle(socket, 0);
      });
    });
    this.#keepIdle(socket, 0);
  }

  /** Closes the oldest idle connections while a limit is exceeded. A client that leaks connections then loses only its own. */
  #keepIdle(socket: Duplex, bufferedBytes: number): void {
    this.#bufferedBytes += bufferedBytes - (this.#idle.get(socket) ?? 0);
    this.#idle.set(socket, bufferedBytes);
    for (const [oldest, bytes] of this.#idle) {
      if (this.#sockets.size > maxConnections) this.#drop(oldest);
      else if (this.#bufferedBytes <= maxBufferedBytes) return;
      else if (bytes > 0) this.#drop(oldest);
    }
  }

  #leaveIdle(socket: Duplex): void {
    this.#bufferedBytes -= this.#idle.get(socket) ?? 0;
    this.#idle.delete(socket);
  }

  #drop(socket: Duplex): void {
    this.#leaveIdle(socket);
    this.#sockets.delete(socket);
    socket.destroy();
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

function tooLarge(): CommandError {
  return new CommandError("too-large", `a request is at most ${maxRequestBytes} bytes`);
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
