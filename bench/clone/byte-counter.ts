/** A TCP relay that counts the bytes passing through it. */
import { connect, createServer, type Server, type Socket } from "node:net";

export class ByteCounter {
  #received = 0;
  readonly #server: Server;
  readonly #sockets = new Set<Socket>();

  private constructor(
    readonly port: number,
    server: Server,
  ) {
    this.#server = server;
  }

  /** Relays to `port` on this machine. */
  static async start(port: number): Promise<ByteCounter> {
    const server = createServer();
    await new Promise<void>((resolve, reject) => {
      server.once("error", reject);
      server.listen(0, "127.0.0.1", resolve);
    });
    const address = server.address();
    const counter = new ByteCounter(typeof address === "object" && address !== null ? address.port : 0, server);
    server.on("connection", (client) => counter.#relay(client, port));
    return counter;
  }

  /** Bytes sent by the server behind the relay. */
  get receivedBytes(): number {
    return this.#received;
  }

  reset(): void {
    this.#received = 0;
  }

  stop(): void {
    this.#server.close();
    for (const socket of this.#sockets) socket.destroy();
  }

  #relay(client: Socket, port: number): void {
    const server = connect(port, "127.0.0.1");
    for (const [from, to] of [
      [client, server],
      [server, client],
    ] as const) {
      this.#sockets.add(from);
      // An error closes both sides, and the client reports the failure.
      from.on("error", () => to.destroy());
      from.on("close", () => {
        this.#sockets.delete(from);
        to.destroy();
      });
      from.pipe(to);
    }
    server.on("data", (data: Buffer) => {
      this.#received += data.length;
    });
  }
}
