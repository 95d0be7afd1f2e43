// Keeps many unfinished connections open to the given loopback ports, and reopens those that end.
// Arguments: COUNT SOURCE-ADDRESSES PORT... It notifies its parent after every COUNT connections.
import { connect } from "node:net";
import { Duplex } from "node:stream";
import { connect as connectTls } from "node:tls";

const [count = "0", addresses = "1", ...ports] = process.argv.slice(2);
const perTick = 40;
const tickMs = 10;
let open = 0;
let opened = 0;

/** The beginning of a TLS handshake: it costs nothing to send again, and a signature to answer. */
const hello = await new Promise<Buffer>((resolve) => {
  const wire = new Duplex({
    read: () => undefined,
    write: (bytes: Buffer, _encoding, done) => {
      resolve(bytes);
      done();
    },
  });
  connectTls({ socket: wire }).on("error", () => undefined);
});
/** Some say nothing, some the beginning of something, some ask for a handshake. */
const openings = [Buffer.alloc(0), Buffer.from([0]), hello];

setInterval(() => {
  for (let number = 0; number < perTick && open < Number(count); number++) {
    const localAddress = `127.0.0.${66 + (opened % Number(addresses))}`;
    const socket = connect({ host: "127.0.0.1", port: Number(ports[opened % ports.length]), localAddress });
    open += 1;
    opened += 1;
    socket.on("error", () => undefined);
    socket.on("close", () => {
      open -= 1;
    });
    const opening = openings[Math.floor(opened / ports.length) % openings.length];
    if (opening !== undefined && opening.length > 0) socket.write(opening);
    if (opened % Number(count) === 0) process.send?.(opened);
  }
}, tickMs);
process.on("disconnect", () => process.exit(0));
