/**
 * Enrollment: how a machine without credentials presents a join token on the Raft port.
 *
 * The client sends `enrollmentPreamble`, which selects a TLS server that requires no client certificate, and then one
 * request. A first connection fetches the CA file and compares it with the hash in the token. The token's secret is sent
 * only over a second connection, whose server is verified against that CA.
 */
import type { Socket } from "node:net";
import { connect, type TLSSocket } from "node:tls";
import * as v from "valibot";
import { splitAddress } from "../control/diagnosis/view.js";
import { Connection, describeEnding } from "./connection.js";
import { dial } from "./dialing.js";
import { errorCode, TransportError } from "./errors.js";
import { FrameError, wellFormed } from "./frames.js";
import { sha256 } from "./join-token.js";
import { coversHost } from "./pki.js";
import { parseRpcResponse } from "./schemas.js";
import type { EnrollmentHandler, RpcResponse } from "./types.js";

/** Cannot be the first byte of a TLS record. */
export const enrollmentPreamble = Buffer.from("J");

const connectTimeoutMs = 5000;
/** Covers a Raft election and a commit. */
const answerTimeoutMs = 30_000;
const outboxBytes = 1024 * 1024;

const requestSchema = v.variant("kind", [
  v.object({ kind: v.literal("ca") }),
  v.object({ kind: v.literal("enroll"), args: v.record(v.string(), v.unknown()) }),
]);
type Request = v.InferOutput<typeof requestSchema>;

/** Answers one request and closes the connection. */
export function serveEnrollment(
  socket: TLSSocket,
  remote: string,
  ca: string,
  enroll: EnrollmentHandler,
  requestTimeoutMs: number,
): void {
  let hasAsked = false;
  let deadline = setTimeout(() => connection.close(), requestTimeoutMs);
  const connection: Connection = new Connection(socket, outboxBytes, {
    onFrame(frame) {
      const request = v.safeParse(requestSchema, frame);
      if (hasAsked || !request.success) throw new FrameError("sent an invalid enrollment request");
      hasAsked = true;
      clearTimeout(deadline);
      deadline = setTimeout(() => connection.close(), answerTimeoutMs);
      if (request.output.kind === "ca") connection.close({ ok: true, result: ca });
      else {
        const answer = enroll(request.output.args, remote, sessionOf(socket));
        void answer.then((response) => connection.close(response));
      }
    },
    onEnd: () => clearTimeout(deadline),
  });
}

/** @throws TransportError if the node is unreachable or does not belong to the CA; `args` has then not been sent to an impostor */
export async function requestEnrollment(
  address: string,
  caHash: string,
  args: Readonly<Record<string, unknown>>,
): Promise<{ readonly ca: string; readonly response: RpcResponse }> {
  const offered = await exchange(address, null, () => ({ kind: "ca" }));
  const ca = offered.ok ? offered.result : null;
  if (typeof ca !== "string" || sha256(ca) !== caHash) {
    throw new TransportError("TRANSPORT_DENIED", `the CA of the node at ${address} does not match the join token`);
  }
  return { ca, response: await exchange(address, ca, () => ({ kind: "enroll", args })) };
}

/** The same on both ends of one TLS session, and on no other (RFC 8446, section 7.5). */
function sessionOf(socket: TLSSocket): Buffer {
  return socket.exportKeyingMaterial(32, "EXPERIMENTAL pg_replica enrollment", Buffer.alloc(0));
}

/** @throws TransportError */
export async function exchange(
  address: string,
  ca: string | null,
  request: (session: Buffer) => Request,
): Promise<RpcResponse> {
  const socket = await openTls(address, ca);
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => connection.fail("timed out"), answerTimeoutMs);
    const connection: Connection = new Connection(socket, outboxBytes, {
      onFrame(frame) {
        resolve(wellFormed("answer", () => parseRpcResponse(frame)));
        connection.close();
      },
      onEnd(ending) {
        clearTimeout(timer);
        reject(new TransportError("TRANSPORT_UNREACHABLE", `no answer from ${address}: ${describeEnding(ending)}`));
      },
    });
    connection.frameLimitBytes = outboxBytes;
    connection.send(request(sessionOf(socket)));
  });
}

const connectFailures: Readonly<Record<string, string>> = {
  ECONNREFUSED: "connection refused",
  ECONNRESET: "the node does not accept join tokens",
  EHOSTUNREACH: "no route to host",
  ENETUNREACH: "network is unreachable",
  ENOTFOUND: "host name not found",
};

/** Verifies the server's chain and host unless `ca` is null. */
function openTls(address: string, ca: string | null): Promise<TLSSocket> {
  const { host, port } = splitAddress(address);
  return new Promise((resolve, reject) => {
    const fail = (error: Error) => {
      clearTimeout(timer);
      socket.destroy();
      const cause = connectFailures[errorCode(error)] ?? error.message;
      reject(new TransportError("TRANSPORT_UNREACHABLE", `could not connect to ${address}: ${cause}`, error));
    };
    const startTls = () => {
      const trust = ca === null ? { rejectUnauthorized: false } : { rejectUnauthorized: true, ca };
      const secure = connect({ socket, ...trust, minVersion: "TLSv1.3", checkServerIdentity: () => undefined }, () => {
        clearTimeout(timer);
        const certificate = secure.getPeerX509Certificate();
        if (ca === null || (certificate !== undefined && coversHost(certificate, host))) resolve(secure);
        else fail(new Error("its certificate was issued for another address"));
      });
      secure.on("error", fail);
    };
    const timer = setTimeout(() => fail(new Error("timed out")), connectTimeoutMs);
    const socket: Socket = dial(host, port, null, () =>
      socket.write(enrollmentPreamble, (error) => error || startTls()),
    );
    socket.on("error", fail);
  });
}
