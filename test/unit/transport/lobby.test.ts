import assert from "node:assert/strict";
import { EventEmitter } from "node:events";
import type { Socket } from "node:net";
import { it } from "node:test";
import { Lobby } from "../../../src/transport/lobby.js";

class FakeSocket extends EventEmitter {
  destroyed = false;
  constructor(readonly remoteAddress: string) {
    super();
  }
  destroy(): void {
    if (this.destroyed) return;
    this.destroyed = true;
    this.emit("close");
  }
}

interface Setup {
  readonly seats?: number;
  readonly perAddress?: number;
  readonly strangers?: number;
}

function setup({ seats = 4, perAddress = Number.POSITIVE_INFINITY, strangers = Number.POSITIVE_INFINITY }: Setup) {
  let nowMs = 0;
  const lobby = new Lobby({ seats, perAddress, strangers, nowMs: () => nowMs, random: () => 0 });
  const admit = (address: string) => {
    const socket = new FakeSocket(address);
    return { socket, seat: lobby.admit(socket as unknown as Socket) };
  };
  return { lobby, admit, pass: (ms: number) => (nowMs += ms) };
}

it("when it is full, the address that has most seats makes room, and a member from elsewhere stays", () => {
  const { lobby, admit } = setup({});
  const member = admit("10.0.0.1");
  for (let number = 0; number < 10_000; number++) admit("10.6.6.6");
  assert.equal(lobby.count, 4);
  assert.equal(member.socket.destroyed, false);
  assert.notEqual(admit("10.0.0.2").seat, null);
  assert.equal(member.socket.destroyed, false);
  assert.equal(lobby.count, 4);
});

it("a connection that left is not counted, and its close changes nothing", () => {
  const { lobby, admit } = setup({});
  const { socket, seat } = admit("10.0.0.1");
  seat?.leave(true);
  assert.equal(lobby.count, 0);
  socket.destroy();
  const other = admit("10.0.0.1");
  assert.equal(lobby.count, 1);
  other.socket.destroy();
  assert.equal(lobby.count, 0);
});

it("one address opens so many in a second, and again when time has passed", () => {
  const { admit, pass } = setup({ seats: 1000, perAddress: 10 });
  const taken = (address: string) =>
    Array.from({ length: 100 }, () => admit(address)).filter(({ seat }) => seat).length;
  assert.equal(taken("10.6.6.6"), 20);
  assert.equal(taken("10.0.0.1"), 20, "another address is not concerned");
  pass(500);
  assert.equal(taken("10.6.6.6"), 5);
});

it("strangers from any number of addresses together do not use up what a member's address may open", () => {
  const { admit } = setup({ seats: 1000, perAddress: 10, strangers: 20 });
  admit("10.0.0.1").seat?.leave(true);
  let taken = 0;
  for (let number = 0; number < 5000; number++)
    if (admit(`10.6.${number >> 8}.${number & 255}`).seat !== null) taken += 1;
  assert.equal(taken, 39);
  assert.notEqual(admit("10.0.0.1").seat, null);
  assert.equal(admit("10.0.0.2").seat, null, "not seen yet: a stranger too");
});
