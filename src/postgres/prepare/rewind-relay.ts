/**
 * A socket between pg_rewind and its source that leaves the WAL out of the source's list of files. pg_rewind copies every
 * file in the source's pg_wal, used or recycled, which is mostly far more than what has diverged; the few segments that the
 * rewound node needs are fetched afterwards (wal-fetch.ts). Everything else passes through as it is.
 *
 * The source is reached as everywhere else (TLS, password files); pg_rewind connects to a socket that only this user can open.
 */

import { createHash } from "node:crypto";
import { lstatSync, mkdtempSync, readdirSync, rmSync } from "node:fs";
import { createServer, type Server, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Duplex } from "node:stream";
import { describeError } from "../../control/errors.js";
import { openSession } from "../client/connection.js";
import { protocolMessage as frame } from "../client/libpq.js";

const port = 5432;
/** Requests that come before a session. */
const sslRequest = 80877103;
const gssRequest = 80877104;
const protocol3 = 196608;

type Rewrite = (sql: string) => string;

export class RewindRelay {
  readonly #directory: string;
  readonly #server: Server;
  readonly #sockets = new Set<Duplex>();
  #problem: string | null = null;

  private constructor(directory: string, server: Server) {
    this.#directory = directory;
    this.#server = server;
  }

  /**
   * @param sourceDsn a server to rewind against
   * @param pgdata of the node that is rewound: what a killed run for it has left is removed
   * @param rewrite applied to the text of each simple query
   */
  static async open(sourceDsn: string, pgdata: string, rewrite: Rewrite = (sql) => sql): Promise<RewindRelay> {
    // Not in PGDATA, where a socket makes pg_rewind of another node fail. Short: it holds a socket.
    const prefix = `pgr-rewind-${createHash("sha256").update(pgdata).digest("hex").slice(0, 12)}-`;
    removeLeftovers(prefix);
    const directory = mkdtempSync(join(tmpdir(), prefix));
    const server = createServer();
    const relay = new RewindRelay(directory, server);
    server.on("connection", (client) => {
      relay.#keep(client);
      relay.#serve(client, sourceDsn, rewrite).catch((error: unknown) => {
        relay.#problem ??= describeError(error);
        client.end(errorResponse(relay.#problem));
      });
    });
    try {
      await new Promise<void>((resolve, reject) => {
        server.once("error", reject);
        server.listen(join(directory, `.s.PGSQL.${port}`), resolve);
      });
    } catch (error) {
      relay.close();
      throw error;
    }
    return relay;
  }

  /** For pg_rewind. */
  get dsn(): string {
    return `host=${this.#directory} port=${port} user=relay dbname=relay`;
  }

  close(): void {
    this.#server.close();
    for (const socket of this.#sockets) socket.destroy();
    rmSync(this.#directory, { recursive: true, force: true });
  }

  #keep(socket: Duplex): void {
    this.#sockets.add(socket);
    socket.on("close", () => this.#sockets.delete(socket));
    // Its end reaches the other side; what is cut off, pg_rewind tells in its own words.
    socket.on("error", () => socket.destroy());
  }

  async #serve(client: Socket, sourceDsn: string, rewrite: Rewrite): Promise<void> {
    const messages = new MessageReader(client);
    await messages.startup();
    // SQL_ASCII disables conversion, so file names arrive as the bytes they are.
    const stream = await openSession(sourceDsn, { application_name: "pg_replica rewind" }, "SQL_ASCII");
    if (client.destroyed) {
      stream.destroy();
      return;
    }
    this.#keep(stream);
    client.on("close", () => stream.destroy());
    stream.on("close", () => client.destroy());
    stream.pipe(client);
    for (;;) {
      const message = await messages.next();
      if (message === null) return;
      if (!stream.write(rewriteQuery(message, rewrite))) await new Promise((resolve) => stream.once("drain", resolve));
    }
  }
}

/**
 * Only this user's: anybody may make such a directory there, and could put a link to this server's data in the place of a part of
 * it while it is removed.
 */
function removeLeftovers(prefix: string): void {
  for (const name of readdirSync(tmpdir()).filter((one) => one.startsWith(prefix))) {
    const path = join(tmpdir(), name);
    const owner = lstatSync(path, { throwIfNoEntry: false })?.uid;
    if (owner === process.geteuid?.()) rmSync(path, { recursive: true, force: true });
  }
}

/** Changes the text of a simple query, and no other message. */
export function rewriteQuery(message: Buffer, rewrite: Rewrite): Buffer {
  if (message[0] !== "Q".charCodeAt(0)) return message;
  const query = rewrite(message.subarray(5, -1).toString("latin1"));
  return frame("Q", Buffer.from(`${query}\0`, "latin1"));
}

function errorResponse(text: string): Buffer {
  return frame("E", Buffer.from(`SFATAL\0C08006\0M${text.replaceAll("\0", "")}\0\0`));
}

/** What libpq sends, message by message. */
class MessageReader {
  readonly #socket: Socket;
  readonly #chunks: AsyncIterator<Buffer>;
  #buffer = Buffer.alloc(0);

  constructor(socket: Socket) {
    this.#socket = socket;
    this.#chunks = (socket as AsyncIterable<Buffer>)[Symbol.asyncIterator]();
  }

  /** Reads the startup packet; offers of encryption before it are declined, the socket is local. */
  async startup(): Promise<void> {
    for (;;) {
      const head = await this.#peek(8);
      const [length, code] = head === null ? [0, 0] : [head.readInt32BE(0), head.readInt32BE(4)];
      if (length < 8 || length > 10_000 || !(await this.#peek(length))) throw new Error("incomplete startup packet");
      this.#buffer = this.#buffer.subarray(length);
      if (code === protocol3) return;
      if (code !== sslRequest && code !== gssRequest) throw new Error(`unsupported frontend protocol ${code}`);
      this.#socket.write("N");
    }
  }

  /** The next whole message; null at the end. */
  async next(): Promise<Buffer | null> {
    const head = await this.#peek(5);
    if (head === null) return null;
    const length = 1 + head.readInt32BE(1);
    const message = await this.#peek(length);
    if (message === null) return null;
    this.#buffer = this.#buffer.subarray(length);
    return message.subarray(0, length);
  }

  /** At least so many bytes, without taking them; null when the connection ends before. */
  async #peek(bytes: number): Promise<Buffer | null> {
    while (this.#buffer.length < bytes) {
      const { value, done } = await this.#chunks.next();
      if (done) return null;
      this.#buffer = Buffer.concat([this.#buffer, value as Buffer]);
    }
    return this.#buffer;
  }
}
