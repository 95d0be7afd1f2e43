/**
 * Who is at the other end. Four frames, then traffic:
 *
 *   dialer   hello(identity, whom it wants, nonce, knock)   ->
 *            <-  challenge(identity, nonce, whether a secret is required)                    acceptor
 *   dialer   proof(HMAC)                             ->
 *            <-  welcome(HMAC)   or, to a peer that proved the secret, refused(why)          acceptor
 *
 * Both sides say which versions of the peer protocol they speak, from the oldest to the newest, and use the newest that
 * both know, so that nodes of two releases in a row talk while a cluster is upgraded one node at a time. These four frames
 * themselves are the same in all versions, so that each side can tell what is wrong.
 *
 * The knock is an HMAC over the hello: who can not make one gets no answer at all, so that nothing is told to strangers. It
 * proves no more than that its maker has seen a hello: the proofs do. They cover both nonces, both identities and the role
 * of their maker: an answer that is sent back, or recorded and replayed, proves nothing. The secret itself never travels.
 * An acceptor may take several secrets while one is replaced: the knock tells which one this connection is about. Without
 * TLS the frames after the handshake are not authenticated: on a network that others can write to, use TLS.
 */

import { createHmac, randomBytes, timingSafeEqual } from "node:crypto";
import * as v from "valibot";
import type { PeerIdentity, ProtocolRange } from "./types.js";

/** Of this program; the tests make builds that announce another one. */
export const spokenProtocol: ProtocolRange = (globalThis as { PG_REPLICA_PROTOCOL?: ProtocolRange })
  .PG_REPLICA_PROTOCOL ?? { oldest: 1, newest: 2 };

/** Strangers say it and logs repeat it: nothing that begins a line of its own or speaks to a terminal. */
const text = v.pipe(v.string(), v.maxLength(1024), v.regex(/^[^\p{C}\p{Zl}\p{Zp}]*$/u));
const nonce = v.pipe(v.string(), v.regex(/^[0-9a-f]{64}$/));
const identityEntries = {
  clusterId: text,
  id: v.pipe(v.number(), v.safeInteger(), v.minValue(0)),
  name: text,
  incarnation: text,
};
const preambleSchema = v.object({
  magic: v.literal("pg_replica"),
  protocol: v.number(),
  /** Left out: it speaks one version only. */
  oldestProtocol: v.exactOptional(v.number()),
});
const helloSchema = v.object({
  t: v.literal("hello"),
  ...identityEntries,
  to: v.pipe(v.number(), v.safeInteger(), v.minValue(0)),
  nonce,
  knock: text,
});
const challengeSchema = v.object({
  t: v.literal("challenge"),
  ...identityEntries,
  nonce,
  secretRequired: v.boolean(),
  /** Absent in release 0.1.0. See `PeerCredentials.legacySecrets`. */
  skipsComments: v.exactOptional(v.boolean()),
});
const proofSchema = v.object({ t: v.literal("proof"), proof: text });
const outcomeSchema = v.variant("t", [
  v.object({ t: v.literal("welcome"), proof: text }),
  v.object({ t: v.literal("refused"), why: text, superseded: v.exactOptional(text) }),
]);

/** The handshake failed; `message` reads on after the peer's name ("... wants cluster x"). */
export class HandshakeError extends Error {
  override readonly name = "HandshakeError";
  constructor(
    message: string,
    /** What the remote is sent before the connection ends: reasons only after it proved the secret. */
    readonly last: object | null = null,
  ) {
    super(message);
  }
}

/** The acceptor refuses this peer, which has proved the secret and is told why. */
export class PeerRefusal extends Error {
  override readonly name = "PeerRefusal";
  constructor(
    message: string,
    /** The peer's cluster was given up by an operator, and this one goes on in its place: it must not go on either. */
    readonly isSuperseded = false,
  ) {
    super(message);
  }
}

function identityOf(value: PeerIdentity): PeerIdentity {
  const { clusterId, id, name, incarnation } = value;
  return { clusterId, id, name, incarnation };
}

function newNonce(): string {
  return randomBytes(32).toString("hex");
}

/** The newest and the oldest version, as they were sent. */
type Said = readonly [number, number | null];

interface Transcript {
  readonly dialer: PeerIdentity;
  readonly to: number;
  readonly dialerNonce: string;
  readonly acceptor: PeerIdentity;
  readonly acceptorNonce: string;
  /** What the dialer and the acceptor said that they speak: nobody in between can make them use an older one. */
  readonly protocols: readonly [Said, Said];
}

type ProofOf = "dialer" | "acceptor" | "superseded";

function makeProof(secret: Uint8Array | null, role: ProofOf, transcript: Transcript): string {
  const { dialer, to, dialerNonce, acceptor, acceptorNonce } = transcript;
  return authenticate(secret, [
    ["pg_replica", transcript.protocols, role, dialerNonce, acceptorNonce, to],
    [dialer.clusterId, dialer.id, dialer.name, dialer.incarnation],
    [acceptor.clusterId, acceptor.id, acceptor.name, acceptor.incarnation],
  ]);
}

interface Knock {
  readonly dialer: PeerIdentity;
  readonly to: number;
  readonly nonce: string;
}

function makeKnock(secret: Uint8Array | null, said: Said, { dialer, to, nonce }: Knock): string {
  return authenticate(secret, [
    ["pg_replica", said, "knock", nonce, to],
    [dialer.clusterId, dialer.id, dialer.name, dialer.incarnation],
  ]);
}

function authenticate(secret: Uint8Array | null, parts: readonly unknown[]): string {
  return secret === null ? "" : createHmac("sha256", secret).update(JSON.stringify(parts)).digest("hex");
}

function sameProof(given: string, wanted: string): boolean {
  const [a, b] = [Buffer.from(given), Buffer.from(wanted)];
  return a.length === b.length && timingSafeEqual(a, b);
}

function parse<T>(schema: v.GenericSchema<unknown, T>, frame: unknown, expected: string): T {
  const parsed = v.safeParse(schema, frame);
  if (parsed.success) return parsed.output;
  throw new HandshakeError(`does not speak the protocol of pg_replica (expected ${expected})`);
}

function readPreamble(frame: unknown, expected: string): { readonly range: ProtocolRange; readonly said: Said } {
  const { protocol, oldestProtocol } = parse(preambleSchema, frame, expected);
  return { range: { oldest: oldestProtocol ?? protocol, newest: protocol }, said: [protocol, oldestProtocol ?? null] };
}

const saidOf = ({ oldest, newest }: ProtocolRange): Said => [newest, oldest];

/** Why nodes that speak these can not talk, naming the one that is to be upgraded; null: they can. Pure. */
export function protocolMismatch(own: ProtocolRange, peer: ProtocolRange): string | null {
  if (peer.oldest <= own.newest && own.oldest <= peer.newest) return null;
  const old = peer.oldest > own.newest ? "this node" : "that node";
  return `speaks ${versionsText(peer)} of the peer protocol, but this node speaks ${versionsText(own)}: upgrade pg_replica on ${old}, one release at a time`;
}

function versionsText({ oldest, newest }: ProtocolRange): string {
  return oldest === newest ? `version ${newest}` : `versions ${oldest} to ${newest}`;
}

function preambleOf({ oldest, newest }: ProtocolRange): object {
  return { magic: "pg_replica", protocol: newest, oldestProtocol: oldest };
}

export interface DialerOptions {
  readonly self: PeerIdentity;
  /** 0: whoever answers (guests). */
  readonly to: number;
  readonly secret: Uint8Array | null;
  readonly check: (peer: PeerIdentity) => void;
  /** The peer, which has proved the secret, says that this node's cluster was given up and goes on without it. */
  readonly onSuperseded?: (why: string) => void;
  readonly protocol?: ProtocolRange;
}

/** The side that opens the connection. Feed it each frame; it answers with the next one, or null when it is done. */
export class Dialer {
  readonly hello: object;
  peer: PeerIdentity | null = null;
  /** The newest version that the peer speaks; 0: it has not said. */
  peerVersion = 0;
  /** True if the peer uses comment lines of its secret file as secrets. */
  peerUsesLegacySecrets = false;
  readonly #options: DialerOptions;
  readonly #nonce = newNonce();
  readonly #protocol: ProtocolRange;
  #transcript: Transcript | null = null;

  constructor(options: DialerOptions) {
    this.#options = options;
    this.#protocol = options.protocol ?? spokenProtocol;
    const { secret, to } = options;
    const self = identityOf(options.self);
    const knock = makeKnock(secret, saidOf(this.#protocol), { dialer: self, to, nonce: this.#nonce });
    this.hello = { t: "hello", ...preambleOf(this.#protocol), ...self, to, nonce: this.#nonce, knock };
  }

  /** @throws HandshakeError */
  receive(frame: unknown): object | null {
    return this.#transcript === null ? this.#onChallenge(frame) : this.#onOutcome(frame, this.#transcript);
  }

  #onChallenge(frame: unknown): object {
    const { self, to, secret } = this.#options;
    const { range, said } = readPreamble(frame, "a challenge");
    const mismatch = protocolMismatch(this.#protocol, range);
    if (mismatch !== null) throw new HandshakeError(mismatch);
    const challenge = parse(challengeSchema, frame, "a challenge");
    if (challenge.nonce === this.#nonce) throw new HandshakeError("sent back this node's own challenge");
    if (challenge.secretRequired && secret === null) {
      throw new HandshakeError("requires the cluster secret, and this node has none: set pg_replica.secret_file");
    }
    if (!challenge.secretRequired && secret !== null) {
      throw new HandshakeError("has no cluster secret, and this node requires one: set pg_replica.secret_file there");
    }
    const acceptor = identityOf(challenge);
    const transcript: Transcript = {
      dialer: identityOf(self),
      to,
      dialerNonce: this.#nonce,
      acceptor,
      acceptorNonce: challenge.nonce,
      protocols: [saidOf(this.#protocol), said],
    };
    this.peer = acceptor;
    this.peerUsesLegacySecrets = challenge.skipsComments !== true;
    this.peerVersion = range.newest;
    this.#transcript = transcript;
    return { t: "proof", proof: makeProof(secret, "dialer", transcript) };
  }

  #onOutcome(frame: unknown, transcript: Transcript): null {
    const { secret } = this.#options;
    const outcome = parse(outcomeSchema, frame, "a welcome");
    if (outcome.t === "refused") {
      // It ends this node's part in its cluster: not by the word of somebody who does not know the secret.
      const said = outcome.superseded;
      if (said !== undefined && sameProof(said, makeProof(secret, "superseded", transcript))) {
        this.#options.onSuperseded?.(outcome.why);
      }
      throw new HandshakeError(`refused this node: ${outcome.why}`);
    }
    if (!sameProof(outcome.proof, makeProof(secret, "acceptor", transcript)))
      throw new HandshakeError("does not know the cluster secret");
    this.#options.check(this.peer!);
    return null;
  }
}

export interface AcceptorOptions {
  readonly self: PeerIdentity;
  /** Any of them will do; none: nothing has to be proved. */
  readonly secrets: readonly Uint8Array[];
  /** Returns the additional secrets that are accepted from this member. */
  readonly legacySecretsOf?: (id: number) => readonly Uint8Array[];
  /** @throws PeerRefusal */
  readonly check: (peer: PeerIdentity, to: number) => void;
  readonly protocol?: ProtocolRange;
}

/** The side that is dialed. `peer` is set, and trusted, once `receive` says done. */
export class Acceptor {
  peer: PeerIdentity | null = null;
  /** The newest version that the peer speaks; 0: it has not said. */
  peerVersion = 0;
  /** What the other side has; null: nothing is required. */
  secret: Uint8Array | null = null;
  readonly #options: AcceptorOptions;
  readonly #nonce = newNonce();
  readonly #protocol: ProtocolRange;
  #transcript: Transcript | null = null;

  constructor(options: AcceptorOptions) {
    this.#options = options;
    this.#protocol = options.protocol ?? spokenProtocol;
  }

  /** @throws HandshakeError */
  receive(frame: unknown): { readonly reply: object; readonly done: boolean } {
    return this.#transcript === null ? this.#onHello(frame) : this.#onProof(frame, this.#transcript);
  }

  #onHello(frame: unknown): { reply: object; done: boolean } {
    // Before anything is answered, even what is wrong.
    this.secret = this.#secretOf(frame);
    const { range, said } = readPreamble(frame, "a hello");
    const { self, secrets } = this.#options;
    const acceptor = identityOf(self);
    const secretRequired = secrets.length > 0;
    const preamble = preambleOf(this.#protocol);
    const challenge = {
      t: "challenge",
      ...preamble,
      ...acceptor,
      nonce: this.#nonce,
      secretRequired,
      skipsComments: true,
    };
    const mismatch = protocolMismatch(this.#protocol, range);
    // The dialer then sees by itself what is wrong.
    if (mismatch !== null) throw new HandshakeError(mismatch, challenge);
    const hello = parse(helloSchema, frame, "a hello");
    this.peerVersion = range.newest;
    this.#transcript = {
      dialer: identityOf(hello),
      to: hello.to,
      dialerNonce: hello.nonce,
      acceptor,
      acceptorNonce: this.#nonce,
      protocols: [said, saidOf(this.#protocol)],
    };
    return { reply: challenge, done: false };
  }

  /** What the dialer has; null: nothing is required. @throws HandshakeError when it has none of ours */
  #secretOf(frame: unknown): Uint8Array | null {
    const { secrets } = this.#options;
    if (secrets.length === 0) return null;
    const { said } = readPreamble(frame, "a hello");
    const hello = parse(helloSchema, frame, "a hello");
    const dialer = identityOf(hello);
    const { to, nonce, knock } = hello;
    const accepted = [...secrets, ...(this.#options.legacySecretsOf?.(dialer.id) ?? [])];
    const known = accepted.find((secret) => sameProof(knock, makeKnock(secret, said, { dialer, to, nonce })));
    if (known === undefined) throw ignorant(dialer);
    return known;
  }

  #onProof(frame: unknown, transcript: Transcript): { reply: object; done: boolean } {
    const { proof } = parse(proofSchema, frame, "a proof");
    if (!sameProof(proof, makeProof(this.secret, "dialer", transcript))) throw ignorant(transcript.dialer);
    try {
      this.#options.check(transcript.dialer, transcript.to);
    } catch (error) {
      if (!(error instanceof PeerRefusal)) throw error;
      const superseded = error.isSuperseded ? { superseded: makeProof(this.secret, "superseded", transcript) } : {};
      throw new HandshakeError(error.message, { t: "refused", why: error.message, ...superseded });
    }
    this.peer = transcript.dialer;
    return { reply: { t: "welcome", proof: makeProof(this.secret, "acceptor", transcript) }, done: true };
  }
}

function ignorant(dialer: PeerIdentity): HandshakeError {
  return new HandshakeError(`(which says it is ${describePeer(dialer)}) does not know the cluster secret`);
}

export function describePeer(peer: PeerIdentity): string {
  return peer.id === 0 ? `guest "${peer.name}"` : `node "${peer.name}" (id ${peer.id})`;
}
