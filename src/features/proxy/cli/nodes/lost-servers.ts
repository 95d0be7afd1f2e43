/** Finds the servers that this host cannot reach. HAProxy's own checks would not cover the sessions from before a reload. */
import { once } from "node:events";
import { connect } from "node:net";
import { errorCode } from "../../../../transport/errors.js";

const intervalMs = 3000;
const attemptMs = 1000;
const answerMs = 4000;
/** A lost host never closes its sessions. They outlast an outage of 10 s. */
const lostAfterMs = 12_000;

/** `silent`: the kernel accepts connections, but the server does not take them, as on a host that hangs. */
export type ServerContact = "answers" | "silent" | "lost";
/** True for a server that is lost or silent. */
export type IsGone = (ip: string, port: number) => boolean;

/** Returns null if the port accepts a connection, and otherwise the error's code. */
export function tryConnect(host: string, port: number, timeoutMs: number): Promise<string | null> {
  const socket = connect({ host, port, signal: AbortSignal.timeout(timeoutMs) });
  return once(socket, "connect")
    .then(
      () => null,
      (error: unknown) => errorCode(error) ?? "unknown",
    )
    .finally(() => socket.destroy());
}

/** Connects and hangs up at once. A running server then closes the connection, and logs nothing. */
async function knock(host: string, port: number): Promise<ServerContact> {
  const socket = connect({ host, port }).on("error", () => {});
  try {
    await once(socket, "connect", { signal: AbortSignal.timeout(attemptMs) });
  } catch {
    socket.destroy();
    return "lost";
  }
  const signal = AbortSignal.timeout(answerMs);
  await once(socket.resume().end(), "close", { signal }).catch(() => {});
  socket.destroy();
  return signal.aborted ? "silent" : "answers";
}

/** The times add up the failed attempts' limits, so a controller that was itself frozen counts only one failure. */
interface Probe {
  unreachableMs: number;
  unansweredMs: number;
  dueMs: number;
}

export class LostServers {
  readonly #probes = new Map<string, Probe>();

  /** Returns the latest result, and starts an attempt if one is due. */
  poll(ip: string, port: number, nowMs: number): ServerContact {
    const known = this.#probes.get(`${ip} ${port}`);
    const isCurrent = known !== undefined && nowMs < known.dueMs + lostAfterMs;
    const probe = isCurrent ? known : { unreachableMs: 0, unansweredMs: 0, dueMs: 0 };
    this.#probes.set(`${ip} ${port}`, probe);
    if (nowMs >= probe.dueMs) {
      probe.dueMs = Number.POSITIVE_INFINITY;
      void knock(ip, port).then((result) => {
        const tookMs = result === "silent" ? answerMs : attemptMs;
        probe.unreachableMs = result === "lost" ? probe.unreachableMs + tookMs : 0;
        probe.unansweredMs = result === "answers" ? 0 : probe.unansweredMs + tookMs;
        probe.dueMs = nowMs + (result === "answers" ? intervalMs : tookMs);
      });
    }
    if (probe.unreachableMs >= lostAfterMs) return "lost";
    return probe.unansweredMs >= lostAfterMs ? "silent" : "answers";
  }

  readonly isGone: IsGone = (ip, port) => this.poll(ip, port, performance.now()) !== "answers";
}
