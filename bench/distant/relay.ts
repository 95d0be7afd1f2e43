/** Forwards TCP connections on the loopback interface, and delays what they carry. */
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";

export class Relay {
  roundTripMs = 0;
  readonly #server = createServer({ allowHalfOpen: true }, (client) => {
    const server = connect({ port: this.targetPort, host: "127.0.0.1", allowHalfOpen: true });
    this.#forward(client, server);
    this.#forward(server, client);
  });

  constructor(private readonly targetPort: number) {}

  /** Returns the port. */
  async listen(): Promise<number> {
    await once(this.#server.listen(0, "127.0.0.1").unref(), "listening");
    return (this.#server.address() as AddressInfo).port;
  }

  #forward(from: Socket, to: Socket): void {
    let queue: Promise<unknown> = Promise.resolve();
    const later = (step: () => unknown) => {
      queue = Promise.all([queue, this.roundTripMs > 0 && sleep(this.roundTripMs / 2)]).then(step);
    };
    from.setNoDelay().on("data", (data) => later(() => to.write(data)));
    from.on("end", () => later(() => to.end())).on("error", () => to.destroy());
  }
}
