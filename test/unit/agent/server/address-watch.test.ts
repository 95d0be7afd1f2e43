import assert from "node:assert/strict";
import { test } from "node:test";
import { parseIpv4, parseIpv6 } from "../../../../src/agent/process/host-addresses.js";
import { AddressWatch } from "../../../../src/agent/server/address-watch.js";
import { Hooks } from "../../../../src/agent/server/hooks.js";
import { configOf, nodeContext } from "../fakes.js";
import { SteppedClock } from "../stepped-clock.js";

const token = { term: 4, index: 81 };
const [own, other, virtual] = ["10.0.0.1", "172.17.0.1", "10.0.0.100"];

/** A primary whose hook moves a virtual IP address. */
class Node {
  readonly addresses = new Set([own, other]);
  readonly calls: string[] = [];
  isWritable = true;
  command = "vip";
  /** Runs at the end of each call, and returns its failure. */
  duringHook: () => Promise<string | null> = async () => null;
  readonly #clock = new SteppedClock();
  readonly hooks = new Hooks({
    ...nodeContext,
    config: () => configOf({ onRoleChange: this.command, preSwitchover: "pause" }),
    runHook: ({ role }) => {
      this.calls.push(role);
      if (role === "primary") this.addresses.add(virtual);
      else this.addresses.delete(virtual);
      return this.duringHook();
    },
  });
  readonly #watch = new AddressWatch({
    log: nodeContext.log,
    clock: this.#clock,
    hooks: this.hooks,
    hostAddresses: async () => [...this.addresses],
    isWritable: () => this.isWritable,
  });

  static async primary(): Promise<Node> {
    const node = new Node();
    node.hooks.roleChanged("primary", token);
    assert.deepEqual(await node.run(60), ["primary"]);
    return node;
  }

  /** Returns the calls that have begun since the last run. */
  async run(seconds: number): Promise<string[]> {
    for (let second = 0; second < seconds; second++) {
      this.#watch.tick();
      await this.#clock.advance(1000);
    }
    return this.calls.splice(0);
  }
}

test("a lost address returns at once with one call, however often it is lost", async () => {
  const node = await Node.primary();
  for (let round = 0; round < 5; round++) {
    node.addresses.delete(virtual);
    assert.deepEqual(await node.run(1), ["primary"]);
    assert.deepEqual(await node.run(30), []);
  }
});

test("an address that is lost again before the agent has seen it returns too", async () => {
  const node = await Node.primary();
  node.addresses.delete(virtual);
  await node.run(1);
  node.addresses.delete(virtual);
  assert.deepEqual(await node.run(11), ["primary"]);
  assert(node.addresses.has(virtual));
});

test("a failing hook is repeated until it has restored the address", async () => {
  const node = await Node.primary();
  node.addresses.delete(virtual);
  node.duringHook = async () => (node.addresses.delete(virtual) ? "exited with 1" : null);
  assert.equal((await node.run(100)).length, 10);
  node.duringHook = async () => null;
  assert.deepEqual(await node.run(100), ["primary"]);
});

test("the loss of an unrelated address causes two calls, and a new address none", async () => {
  const node = await Node.primary();
  node.addresses.add("10.0.0.7");
  assert.deepEqual(await node.run(60), []);
  node.addresses.delete(other);
  assert.deepEqual(await node.run(600), ["primary", "primary"]);
});

test("the address does not return after the role has changed, or after the hook was unset", async () => {
  for (const role of ["fenced", "standby"] as const) {
    const node = await Node.primary();
    node.hooks.roleChanged(role, token);
    assert.deepEqual(await node.run(60), [role]);
  }
  const node = await Node.primary();
  node.command = "";
  node.addresses.delete(virtual);
  assert.deepEqual(await node.run(60), []);
});

test("the address does not return once the lease has ended, even before the hook was told", async () => {
  const node = await Node.primary();
  node.addresses.delete(virtual);
  node.isWritable = false;
  assert.deepEqual(await node.run(60), []);
});

test("a repetition that waits behind a slow call is dropped if the lease ends meanwhile", async () => {
  const node = await Node.primary();
  let endCall = (_: null) => {};
  node.duringHook = () => new Promise((resolve) => (endCall = resolve));
  node.hooks.repeatRole();
  assert.deepEqual(await node.run(2), ["primary"]);
  node.addresses.delete(virtual);
  await node.run(2);
  node.isWritable = false;
  endCall(null);
  assert.deepEqual(await node.run(60), []);
});

test("an address that pre_switchover has removed stays away until the switchover is canceled", async () => {
  const node = await Node.primary();
  await node.hooks.preSwitchover(token, new AbortController().signal);
  assert.deepEqual(await node.run(60), ["switchover"]);
  node.hooks.repeatRole();
  assert.deepEqual(await node.run(60), ["primary"]);
  node.addresses.delete(virtual);
  assert.deepEqual(await node.run(1), ["primary"]);
});

test("the kernel's tables yield the host's own addresses, without those that come and go", () => {
  const routes = `Main:
  +-- 10.0.0.0/24 2 0 2
     |-- 10.0.0.0
        /24 link UNICAST
     |-- 10.0.0.1
        /32 host LOCAL
     |-- 10.0.0.100
        /32 link UNICAST
        /32 host LOCAL
     |-- 10.0.0.255
        /32 link BROADCAST
Local:
     |-- 10.0.0.1
        /32 host LOCAL
`;
  assert.deepEqual(parseIpv4(routes), [own, virtual]);
  const table = `fd000000000000000000000000000002 04 40 00 82     eth0
fd000000000000001234123412341234 04 40 00 01     eth0
fe8000000000000000fc00fffe000001 04 40 20 80     eth0
00000000000000000000000000000001 01 80 10 80       lo
`;
  assert.deepEqual(parseIpv6(table), ["fd00:0000:0000:0000:0000:0000:0000:0002"]);
});
