/** Waits for the first bytes of a connection, which tell its protocol. A silent connection costs nothing. */
import type { Socket } from "node:net";
import type { TakeTurn } from "./turns.js";

export interface FirstInputOptions {
  /** Waits for the turn in which to start, given the first byte. */
  readonly takeTurn: (first: number) => ReturnType<TakeTurn>;
  /** Runs in that turn, unless the connection has closed. All input is still in the socket. */
  readonly start: (first: number) => void;
  /** The time limit for a connection to send data and reach its turn. */
  readonly timeoutMs: number;
}

export function startAtFirstInput(socket: Socket, { takeTurn, start, timeoutMs }: FirstInputOptions): void {
  const end = () => socket.destroy();
  const timer = setTimeout(end, timeoutMs);
  const stopTimer = () => clearTimeout(timer);
  let hasSpoken = false;
  const ready = () => {
    // Putting the first byte back makes the socket readable again.
    if (hasSpoken) return;
    hasSpoken = true;
    const bytes: Buffer | null = socket.read(1);
    // The peer closed its side without sending anything.
    if (bytes === null) return void end();
    socket.unshift(bytes);
    const first = bytes.readUInt8();
    void takeTurn(first).then(() => {
      stopTimer();
      socket.off("readable", ready).off("close", stopTimer);
      if (socket.destroyed) return;
      socket.off("error", end);
      start(first);
    });
  };
  socket.on("readable", ready).on("close", stopTimer).on("error", end);
}
