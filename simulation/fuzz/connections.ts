/**
 * Whole connections as a node takes them: what a stranger, an RPC client or a member sends is damaged somewhere. No error leaves
 * the connection, who has not proved the secret gets not a byte, and what is handed on came from who it says.
 */
import { EventEmitter } from "node:events";
import type { Socket } from "node:net";
import { encodeFrame, FrameReader } from "../../src/transport/frames.js";
import { Dialer } from "../../src/transport/handshake.js";
import { IncomingLink } from "../../src/transport/incoming.js";
import { Problems } from "../../src/transport/problems.js";
import { defaultTuning } from "../../src/transport/tuning.js";
import type { TransportOptions } from "../../src/transport/types.js";
import type { Random } from "../engine/random.js";
import { damageBytes, damageJson } from "./mutations.js";
import { FuzzFailure, type FuzzOutcome } from "./outcome.js";
import { identity, memberFrames, rpcFrames, secret } from "./peers.js";

/** Hands over what is written to it at once. */
class Wire extends EventEmitter {
  readonly remoteAddress = "127.0.0.1";
  readonly writableNeedDrain = false;
  readonly reader = new FrameReader();
  written = 0;
  ended = false;

  write(bytes: Buffer): boolean {
    this.written += bytes.length;
    this.reader.push(bytes);
    return true;
  }
  end(bytes?: Buffer): void {
    if (bytes !== undefined) this.write(bytes);
    this.ended = true;
  }
  destroy(): void {
    this.ended = true;
  }
  setNoDelay(): void {}
  setKeepAlive(): void {}
  resume(): void {}
}

let handedOn = 0;
const options: TransportOptions = {
  self: identity(2),
  listenAddresses: "",
  port: 0,
  credentials: () => ({ secrets: [secret], tls: null }),
  accepts: () => ({ ok: true }),
  events: {
    onRaft: ({ from, to }) => {
      if (from !== 1 || to !== 2) throw new TypeError(`took a message from ${from} to ${to}`);
      handedOn += 1;
    },
    onApp: () => {
      handedOn += 1;
    },
    onRpc: () => {
      handedOn += 1;
      return Promise.resolve({ ok: true, result: null });
    },
    onDisconnect: () => undefined,
    onProblem: () => undefined,
  },
  reconnectMinMs: 1,
  reconnectMaxMs: 1,
};
const problems = new Problems(() => undefined);
const admission = { leave: () => undefined };
const mostFrames = 12;

export async function fuzzConnection(random: Random): Promise<FuzzOutcome> {
  handedOn = 0;
  const wire = new Wire();
  let ends = 0;
  const events = {
    placeOf: () => null,
    onMember: () => undefined,
    onStream: () => undefined,
    onEnd: () => (ends += 1),
  };
  const link = new IncomingLink(wire as unknown as Socket, admission, options, defaultTuning, problems, events);
  const outcome = await talk(wire, random);
  link.close();
  // Its timers end with the socket.
  wire.emit("close");
  if (ends !== 1) throw new FuzzFailure(`ended ${ends} times`);
  return outcome;
}

/** A connection sends at the end of its turn. */
const endOfTurn = () => new Promise((resolve) => setImmediate(resolve));

async function talk(wire: Wire, random: Random): Promise<FuzzOutcome> {
  const isMember = random.chance(0.7);
  const isStranger = random.chance(0.2);
  const dialer = new Dialer({
    self: isMember ? identity(1) : { ...identity(0), clusterId: "" },
    to: isMember ? 2 : 0,
    secret: isStranger ? Buffer.from("not the secret of this cluster") : secret,
    check: () => undefined,
  });
  const damagedTurn = random.integer(0, 4);
  wire.emit("data", send(dialer.hello, damagedTurn === 0, random));
  await endOfTurn();
  if (isStranger && wire.written > 0) throw new FuzzFailure("answers who does not know the secret");
  const challenge = wire.reader.next();
  if (challenge === undefined || wire.ended) return "refused";
  wire.emit("data", send(dialer.receive(challenge) as object, damagedTurn === 1, random));
  if (wire.ended) return "refused";
  const cipher = dialer.createCipher();
  const damageRate = random.pick([0.03, 0.3, 0.3]);
  for (let count = 0; count < mostFrames && !wire.ended; count++) {
    const frame = random.pick(isMember ? memberFrames : rpcFrames);
    const bytes = send(frame, random.chance(damageRate), random);
    // Damage before the encryption reaches the parsers, and damage after it must not.
    const encrypted = cipher?.encrypt(bytes) ?? bytes;
    wire.emit("data", random.chance(0.02) ? damageBytes(encrypted, random) : encrypted);
  }
  return wire.ended ? (handedOn > 0 ? "prefix" : "refused") : "whole";
}

function send(frame: object, isDamaged: boolean, random: Random): Buffer {
  if (!isDamaged) return encodeFrame(frame);
  if (random.chance(0.5)) return damageBytes(encodeFrame(frame), random);
  const damaged = damageJson(frame, random);
  return encodeFrame(typeof damaged === "object" && damaged !== null ? damaged : [damaged]);
}
