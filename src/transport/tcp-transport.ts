/**
 * The peer transport: one TCP port per node, and one outgoing link to each member for what this node sends. While that
 * link is down, the member's own link carries both directions, so it is enough that either node can dial the other.
 */
import { isIP, type Server, type Socket } from "node:net";
import { isDeepStrictEqual } from "node:util";
import { splitAddress } from "../control/diagnosis/view.js";
import type { Message, NodeId } from "../raft/types.js";
import { type Admission, ConnectionLimiter } from "./connection-limiter.js";
import type { PeerCredentials } from "./credentials.js";
import { serveEnrollment } from "./enrollment.js";
import { Entrance } from "./entrance.js";
import { IncomingLink } from "./incoming.js";
import { closeAll, listen } from "./listener.js";
import { suggest } from "./lookup.js";
import { OutgoingLink } from "./outgoing.js";
import { Problems } from "./problems.js";
import { TcpStreams } from "./streams.js";
import { defaultTuning, fitToRoundTrip, type Tuning } from "./tuning.js";
import { turns } from "./turns.js";
import type { AppMessage, PeerIdentity, Transport, TransportOptions } from "./types.js";

export function createTransport(options: TransportOptions, tuning: Partial<Tuning> = {}): Transport {
  return new TcpTransport(
    options,
    fitToRoundTrip({ ...defaultTuning, ...tuning }, () => options.maxRoundTripMs?.() ?? 0),
  );
}

class TcpTransport implements Transport {
  readonly streams: TcpStreams;
  readonly #options: TransportOptions;
  readonly #tuning: Tuning;
  readonly #problems: Problems;
  #entrance: Entrance;
  #enrolls = false;
  #credentials: PeerCredentials;
  #servers: Server[] = [];
  readonly #outgoing = new Map<NodeId, OutgoingLink>();
  readonly #incoming = new Map<NodeId, IncomingLink>();
  readonly #strangers = new Set<IncomingLink>();
  /** Peers not yet reported as disconnected. A killed process closes both links, which must count once. */
  readonly #present = new Set<NodeId>();
  readonly #reported = new WeakSet<IncomingLink>();
  readonly #spoken = new Map<NodeId, number>();
  #stopBeat: (() => void) | null = null;
  #stopped = false;

  constructor(options: TransportOptions, tuning: Tuning) {
    this.#options = options;
    this.#tuning = tuning;
    this.#credentials = options.credentials();
    this.#problems = new Problems((text) => {
      if (!this.#stopped) options.events.onProblem(text);
    });
    this.#entrance = this.#makeEntrance();
    this.streams = new TcpStreams(options, tuning, {
      addressOf: (id) => this.#outgoing.get(id)?.establishedAddress ?? null,
      returnLink: (id) => this.#returnLink(id),
    });
  }

  async start(): Promise<void> {
    const { listenAddresses, port } = this.#options;
    this.#servers = await listen({
      addresses: listenAddresses,
      port,
      setting: "pg_replica.raft_port",
      onSocket: (socket) => (this.#stopped ? socket.destroy() : this.#entrance.accept(socket)),
      onProblem: (text) => this.#problems.report("strangers", text),
    });
    this.#stopBeat = (this.#options.repeat ?? byTimer)(this.#tuning.pingIntervalMs, () => this.#beat());
  }

  /** One timer serves all links, to reduce wakeups here and on the peers. */
  #beat(): void {
    for (const [id, link] of this.#outgoing) {
      const isHeard = this.#incoming.get(id)?.isHeard === true && !link.isAwaitingAnswer;
      link.beat(isHeard);
      // A peer that has lost only one of its links is still there.
      if (isHeard || link.established) this.#present.add(id);
      if (!link.established) this.#reportReturnLink(id);
    }
    for (const link of this.#incoming.values()) link.watchSilence();
  }

  /** The outgoing link normally follows the incoming one at once, and is then the one that is reported. */
  #reportReturnLink(id: NodeId): void {
    const link = this.#returnLink(id);
    if (link === undefined || this.#reported.has(link)) return;
    this.#reported.add(link);
    this.#options.events.onConnect?.(id);
  }

  #makeEntrance(): Entrance {
    const { maxStrangers, strangersPerAddress, strangersPerSecond, handshakeTimeoutMs, random } = this.#tuning;
    const { enroll } = this.#options;
    this.#enrolls = enroll !== undefined;
    return new Entrance({
      limiter: new ConnectionLimiter({
        capacity: maxStrangers,
        perAddress: strangersPerAddress,
        strangers: strangersPerSecond,
        random,
      }),
      tls: this.#credentials.tls,
      isTlsOptional: () => this.#credentials.optional?.what === "tls",
      handshakeTimeoutMs,
      onSocket: (socket, admission) => this.#onSocket(socket, admission),
      // The time limit covers both TLS and the request.
      onEnrollment:
        enroll &&
        ((socket, remote) =>
          serveEnrollment(socket, remote, this.#credentials.tls?.ca ?? "", enroll, 2 * handshakeTimeoutMs)),
      onTlsProblem: (remote, text) =>
        this.#problems.report(`stranger ${remote}`, `the peer at ${remote} failed the TLS handshake: ${text}`),
      // Use one key for all addresses, so that a flood logs a single line.
      onCrowded: () =>
        this.#problems.report("strangers", "refusing some connections: too many new connections from non-members"),
    });
  }

  credentialsChanged(): void {
    const before = this.#credentials;
    this.#credentials = this.#options.credentials();
    const { tls, optional } = this.#credentials;
    if (tls !== null) this.#entrance.renew(tls);
    if ((before.tls === null && tls !== null) || this.#enrolls !== (this.#options.enroll !== undefined))
      this.#entrance = this.#makeEntrance();
    if (!isDeepStrictEqual(before, this.#credentials)) this.streams.closeAll();
    const isOtherTrust = before.tls?.ca !== tls?.ca || before.optional?.isUsed !== optional?.isUsed;
    for (const link of [...this.#outgoing.values(), ...this.#incoming.values(), ...this.#strangers]) {
      link.credentialsChanged(isOtherTrust);
    }
  }

  setPeers(peers: ReadonlyArray<{ readonly id: NodeId; readonly address: string }>): void {
    if (this.#stopped) return;
    const wanted = new Map(
      peers.filter(({ id }) => id !== this.#options.self.id).map((peer) => [peer.id, peer.address]),
    );
    for (const [id, link] of this.#outgoing) {
      const address = wanted.get(id);
      if (address === link.address) continue;
      link.stop();
      this.#outgoing.delete(id);
      if (address !== undefined) continue;
      this.#present.delete(id);
      this.#incoming.get(id)?.close();
    }
    for (const [id, address] of wanted) if (!this.#outgoing.has(id)) this.#connect(id, address);
  }

  sendRaft(message: Message): void {
    const link = this.#outgoing.get(message.to);
    if (link?.established === true) link.sendRaft(message);
    // Fall back to the peer's own connection. A removed node is not dialed but must learn of its removal (R38),
    // and a node that has moved cannot be dialed until the log has its new address.
    else this.#incoming.get(message.to)?.answer(message);
  }

  sendApp(to: NodeId, message: AppMessage): void {
    const link = this.#outgoing.get(to);
    if (link?.established === true) link.sendApp(message);
    else this.#returnLink(to)?.sendApp(message);
  }

  /** The member's own link. */
  #returnLink(id: NodeId): IncomingLink | undefined {
    return this.#outgoing.has(id) ? this.#incoming.get(id) : undefined;
  }

  connected(): readonly NodeId[] {
    const isConnected = (id: NodeId, link: OutgoingLink) => link.established || this.#returnLink(id) !== undefined;
    return [...this.#outgoing].flatMap(([id, link]) => (isConnected(id, link) ? [id] : [])).sort((a, b) => a - b);
  }

  failure(id: NodeId): string | null {
    return this.#outgoing.get(id)?.failure ?? null;
  }

  credentialsDiffer(id: NodeId): boolean {
    return this.#outgoing.get(id)?.credentialsDiffer ?? false;
  }

  roundTripMs(id: NodeId): number | null {
    return this.#outgoing.get(id)?.roundTripMs ?? null;
  }

  spoken(): ReadonlyMap<NodeId, number> {
    return this.#spoken;
  }

  async stop(): Promise<void> {
    this.#stopped = true;
    this.#stopBeat?.();
    this.streams.closeAll();
    for (const link of this.#outgoing.values()) link.stop();
    this.#outgoing.clear();
    const closed = closeAll(this.#servers);
    for (const link of [...this.#incoming.values(), ...this.#strangers]) link.close();
    await closed;
  }

  #connect(id: NodeId, address: string): void {
    const link = new OutgoingLink(id, address, this.#options, this.#tuning, this.#problems, {
      onUp: (version) => {
        this.#present.add(id);
        this.#spoken.set(id, version);
        this.#options.events.onConnect?.(id);
      },
      onDown: () => this.#onDown(id),
      onApp: (message) => {
        if (message.kind === "dialStream") return void this.streams.dial(id, "sender");
        // Newer gossip may have overtaken it on the peer's own link.
        if (message.kind !== "gossip" || !this.#incoming.get(id)?.isHeard) this.#options.events.onApp(id, message);
      },
    });
    this.#outgoing.set(id, link);
    link.start();
  }

  #onSocket(socket: Socket, admission: Admission): void {
    if (this.#stopped) {
      socket.destroy();
      return;
    }
    const link = new IncomingLink(socket, admission, this.#options, this.#tuning, this.#problems, {
      takeTurn: turns.of("peer input", socket.remoteAddress),
      placeOf: (id) => this.#incoming.get(id)?.remote ?? null,
      onMember: (member, peer, version) => this.#onMember(member, peer, version),
      onStream: (id, role, stream) => {
        this.#strangers.delete(link);
        this.streams.connected(id, role, stream);
      },
      onHeard: (id, isPing) => this.#outgoing.get(id)?.heard(isPing),
      onEnd: (ended) => this.#onIncomingEnd(ended),
    });
    this.#strangers.add(link);
  }

  #onMember(link: IncomingLink, peer: PeerIdentity, version: number): void {
    this.#strangers.delete(link);
    const old = this.#incoming.get(peer.id);
    this.#incoming.set(peer.id, link);
    this.#present.add(peer.id);
    this.#spoken.set(peer.id, version);
    // The peer has given up its older connection, so closing it is not a disconnect. Messages that are still on their
    // way there must not arrive after newer ones.
    old?.close();
    const outgoing = this.#outgoing.get(peer.id);
    if (outgoing === undefined) return;
    // Lets a node that starts during a DNS outage learn the addresses of its peers.
    if (isIP(link.remote) !== 0) suggest(splitAddress(outgoing.address).host, link.remote.replace(/^::ffff:/, ""));
    outgoing.hurry();
  }

  #onIncomingEnd(link: IncomingLink): void {
    this.#strangers.delete(link);
    const id = link.peer?.id;
    if (id === undefined || this.#incoming.get(id) !== link) return;
    this.#incoming.delete(id);
    if (!link.isReplaced) this.#onDown(id);
  }

  #onDown(id: NodeId): void {
    if (this.#stopped || !this.#present.delete(id)) return;
    this.#options.events.onDisconnect(id);
  }
}

function byTimer(everyMs: number, run: () => void): () => void {
  const timer = setInterval(run, everyMs);
  return () => clearInterval(timer);
}
