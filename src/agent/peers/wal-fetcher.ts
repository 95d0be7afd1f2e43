/** Fetches offered WAL: a little in pieces on the members' connection, which is open already, and more as a stream. */
import type { WalOffer } from "../../control/peers/gossip.js";
import { formatLsn, type Lsn, parseLsn } from "../../control/values/lsn.js";
import type { Token } from "../../control/values/token.js";
import type { NodeId } from "../../raft/types.js";
import type { AppMessageOf, IncomingStream, Transport } from "../../transport/types.js";
import type { NodeContext } from "../context.js";
import type { Network } from "../environment.js";
import { withTimeout } from "../runtime/clock.js";
import { walSubject } from "./wal-sender.js";

export interface WalFetcherOptions extends NodeContext {
  readonly network: Pick<Network, "decodePayload">;
  readonly outbox: { send(to: NodeId, message: AppMessageOf<"walRequest">): void };
  readonly transport: Pick<Transport, "streams" | "connected">;
}

/** A standby interrupts its fetching to report its position. After this long, it is not expected to continue. */
const abandonedMs = 10_000;

export class WalFetcher {
  readonly #options: WalFetcherOptions;
  #awaited: { readonly source: NodeId; readonly subject: string; resolve(data: string | null): void } | null = null;
  /** A stream between two reads, and the WAL that it continues with. */
  #open: { readonly stream: IncomingStream; readonly subject: string; stopTimer(): void } | null = null;
  #streamsFromMs = 0;
  #hasStreamed = false;

  constructor(options: WalFetcherOptions) {
    this.#options = options;
  }

  /** Returns WAL that begins at `fromLsn`. It is empty while a stream is slow, and valid until the next call. */
  async read(source: NodeId, { token, endLsn }: WalOffer, fromLsn: Lsn): Promise<Uint8Array> {
    const { transport, clock, leaseMs } = this.#options;
    const from = parseLsn(fromLsn);
    let stream = this.#resume(walSubject(token, fromLsn));
    if (parseLsn(endLsn) - from >= transport.streams.leastBytes && clock.now() >= this.#streamsFromMs)
      stream ??= transport.streams.open(source, { token, fromLsn });
    if (stream === null) return this.#requestPiece(source, token, fromLsn);
    try {
      const bytes = await stream.read();
      this.#hasStreamed ||= bytes.length > 0;
      this.#resume(null);
      const subject = walSubject(token, formatLsn(from + BigInt(bytes.length)));
      this.#open = { stream, subject, stopTimer: clock.after(abandonedMs, () => this.#resume(null)) };
      return bytes;
    } catch (error) {
      // A firewall may admit no new connection, so pieces get a turn.
      if (!this.#hasStreamed && transport.connected().includes(source)) this.#streamsFromMs = clock.now() + leaseMs();
      this.#hasStreamed = false;
      throw error;
    }
  }

  received(from: NodeId, { token, fromLsn, data }: AppMessageOf<"wal">): void {
    if (this.#awaited?.source === from && this.#awaited.subject === walSubject(token, fromLsn))
      this.#awaited.resolve(data);
  }

  /** Returns the open stream if it continues with `subject`, and closes it otherwise. */
  #resume(subject: string | null): IncomingStream | null {
    const open = this.#open;
    this.#open = null;
    open?.stopTimer();
    if (open?.subject === subject) return open.stream;
    open?.stream.close();
    return null;
  }

  async #requestPiece(source: NodeId, token: Token, fromLsn: Lsn): Promise<Uint8Array> {
    const { outbox, network, clock, leaseMs } = this.#options;
    const subject = walSubject(token, fromLsn);
    const answered = new Promise<string | null>((resolve) => {
      this.#awaited = { source, subject, resolve };
    });
    outbox.send(source, { kind: "walRequest", token, fromLsn });
    const data = await withTimeout(clock, leaseMs() / 2, answered);
    if (data === undefined) throw new Error("its agent does not answer");
    const bytes = data === null ? null : network.decodePayload(subject, data);
    if (bytes === null || bytes.length === 0) throw new Error(`its agent cannot supply the WAL at ${fromLsn}`);
    return bytes;
  }
}
