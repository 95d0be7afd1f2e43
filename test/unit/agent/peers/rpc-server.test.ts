import "../../../support/features.js";
import assert from "node:assert/strict";
import { test } from "node:test";
import { systemClock } from "../../../../src/agent/adapters/system-clock.js";
import { dispatch, type Receiver } from "../../../../src/agent/api/dispatch.js";
import { answerRpc, type RpcServerContext } from "../../../../src/agent/peers/rpc-server.js";
import { emptyControlState } from "../../../../src/control/state/control-state.js";
import type { CommandBody } from "../../../../src/control/state/entries.js";
import type { Member } from "../../../../src/control/state/member.js";

const tags = { nofailover: false, failoverPriority: 100, nosync: false, noloadbalance: false };
const record = (incarnation: string): Omit<Member, "id"> => ({
  name: "b",
  incarnation,
  address: "10.0.0.2:7400",
  dsn: "host=10.0.0.2",
  httpAddress: null,
  kind: "data",
  tags,
});

/** Node a is asked to take in another b. */
async function register(liveness: Pick<RpcServerContext, "isAlive" | "mayLive">, protocol = 6) {
  const submitted: CommandBody[] = [];
  const context = {
    selfId: 1,
    state: { ...emptyControlState(), protocol: 6, clusterId: "c", members: [{ id: 2, ...record("old") }] },
    isAuthenticated: true,
    ...liveness,
    submit: async (command: CommandBody) => {
      submitted.push(command);
      return { ok: true, nodeId: 3 } as const;
    },
    command: async () => null,
  };
  const member = record("new");
  const request = { kind: "register", member, systemIdentifier: "7", serverMajor: 15 } as const;
  const answer = await answerRpc(context, request, { certifies: () => true, protocol });
  return { answer, submitted };
}

const heard = (isAlive: boolean, mayLive: boolean) => ({ isAlive: () => isAlive, mayLive: () => mayLive });

test("a new disk takes the name of a node that is dead", async () => {
  const { answer, submitted } = await register(heard(false, false));
  assert.deepEqual([answer, submitted.length], [{ ok: true, result: { id: 3 } }, 1]);
});

test("an agent does not reassign a member's name until it has listened for a lease", async () => {
  for (const liveness of [heard(true, true), heard(false, true)]) {
    const { answer, submitted } = await register(liveness);
    assert(!answer.ok && answer.code === "duplicate-node", JSON.stringify(answer));
    assert.deepEqual(submitted, []);
  }
});

test("a certificate is renewed only for the node that holds it", async () => {
  const provisioner = () => ({ signCertificate: async () => "certificate" });
  const node = { clock: systemClock, gossipTable: { isNew: false }, host: { provisioner } };
  const agent = { hasServer: false, commandTarget: { node, context: () => ({}) } } as unknown as Receiver;
  const context: RpcServerContext = {
    selfId: 1,
    state: emptyControlState(),
    isAuthenticated: true,
    ...heard(true, true),
    submit: async () => ({ ok: true }),
    command: (...call) => dispatch(agent, ...call),
  };
  const peer = { certifies: (name: string) => name === "w" };
  const ask = (node: string) =>
    answerRpc(context, { kind: "command", command: "signCertificate", args: { node } }, peer);
  assert.deepEqual([(await ask("w")).ok, (await ask("a")).ok], [true, false]);
});

test("a node that could not read the log is not registered", async () => {
  const { answer, submitted } = await register(heard(false, false), 5);
  assert.deepEqual([answer.ok || answer.code, submitted], ["old-member", []]);
});
