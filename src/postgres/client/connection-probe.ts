/**
 * Checks whether the postmaster still accepts connections. The probe sends an SSLRequest and disconnects on the reply.
 * The postmaster must accept and fork to answer, but no login takes place, so connection limits and authentication do
 * not matter. Each probe costs one short-lived process.
 */

import { connect } from "node:net";
import { join } from "node:path";
import { describeError } from "../../control/errors.js";
import { ServerError } from "../errors.js";

/** SSLRequest: length 8, code 80877103. Answered with one byte by every version, on Unix sockets with "N". */
export const sslRequest = Buffer.from([0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f]);

/**
 * @throws ServerError `SERVER_DEADLINE` if no reply arrives in time, or `SERVER_UNREACHABLE` if nothing is listening
 */
export function probeConnection(socketDirectory: string, port: number, deadlineMs: number): Promise<void> {
  const path = join(socketDirectory, `.s.PGSQL.${port}`);
  return new Promise((resolve, reject) => {
    const socket = connect(path);
    const fail = (code: "SERVER_DEADLINE" | "SERVER_UNREACHABLE", why: string) => {
      socket.destroy();
      reject(new ServerError(code, `local server ${socketDirectory}:${port} (new connection): ${why}`));
    };
    const timer = setTimeout(
      () => fail("SERVER_DEADLINE", `no answer to a connection within ${deadlineMs} ms`),
      deadlineMs,
    );
    socket.once("connect", () => socket.write(sslRequest));
    socket.once("data", () => {
      socket.destroy();
      resolve();
    });
    // A postmaster whose accept queue is full gives EAGAIN immediately, which counts as no reply.
    socket.once("error", (error) => fail("SERVER_UNREACHABLE", describeError(error)));
    socket.once("close", () => {
      clearTimeout(timer);
      fail("SERVER_UNREACHABLE", "the connection was closed without an answer");
    });
  });
}
