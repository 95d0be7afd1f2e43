/**
 * Limits the requests that are in progress. Node.js announces each request as soon as it has parsed it, even if the client has not
 * read the earlier replies. Here a connection's requests are answered one at a time, each in a turn of its client.
 */
import type { IncomingMessage, RequestListener, ServerResponse } from "node:http";
import { type TakeTurn, turns } from "../transport/turns.js";

/** A connection with more unanswered requests is closed, because Node.js offers no way to stop its parser between two. */
export const maxPipelined = 16;

export type Respond = (incoming: IncomingMessage, outgoing: ServerResponse, takeTurn: TakeTurn) => void;

const unanswered = new WeakMap<object, number>();

export function inOrder(respond: Respond): RequestListener {
  return (incoming, outgoing) => {
    const { socket } = incoming;
    const count = (change: number) => unanswered.set(socket, (unanswered.get(socket) ?? 0) + change);
    if (unanswered.get(socket) === maxPipelined) socket.destroy();
    if (socket.destroyed) return;
    count(1);
    outgoing.once("finish", () => count(-1));
    // Requests are parsed in their client's turn, except those that TLS had decrypted while the connection was paused.
    const takeTurn = turns.current ?? turns.of("HTTP input");
    // A reply gets the socket once the operating system has accepted the previous one.
    if (outgoing.socket !== null) respond(incoming, outgoing, takeTurn);
    else
      outgoing.once("socket", () => takeTurn().then(() => socket.destroyed || respond(incoming, outgoing, takeTurn)));
  };
}
