/** The commands with which a rotation is planned and carried out (docs/internals/rotation.md). */

import * as v from "valibot";
import { notProvisioned } from "../../../agent/commands/provisioning.js";
import { CommandError, hintOf } from "../../../agent/errors.js";
import { command } from "../../../agent/requests/command.js";
import { accepted, namedMember, requester } from "../../../agent/requests/context.js";
import { noArgs, nodeArg, noResult, onlyNode, operationId, stepArg, userArg } from "../../../agent/requests/schemas.js";
import { describeError } from "../../../control/errors.js";
import { formatToken } from "../../../control/values/token.js";
import { activeRotation, awaitsConfirmation } from "../state/rotation.js";
import { NodeStep, type RotatingNode } from "./node-step.js";
import { readVerifiers, verifiersSchema } from "./passwords.js";
import { type CredentialStore, stagedSchema } from "./store.js";

export interface RotationNode extends RotatingNode {
  /** Null unless `pg_replica setup` created this node. */
  readonly credentials: () => CredentialStore | null;
  readonly poolers: { byKey(): Record<string, string[]> };
}

function storeOf({ credentials, selfName }: RotationNode): CredentialStore {
  const store = credentials();
  if (store) return store;
  throw notProvisioned(selfName);
}

/** A file or the server has failed, which may pass. */
export function notReady(error: unknown): never {
  throw error instanceof CommandError ? error : new CommandError("not-ready", describeError(error), hintOf(error));
}

const step = v.unwrap(stepArg);
const obstacle = v.exactOptional(v.string());

const statusSchema = v.object({
  key: v.string(),
  /** The certificate of the CA that an unfinished rotation has staged. */
  nextCa: v.exactOptional(v.string()),
  obstacles: v.object({ password: obstacle, secret: obstacle, ca: obstacle }),
  /** The replication role, followed by the superuser if it still has a generated password. Empty without a server. */
  roles: v.array(v.string()),
  /** The other programs that are logged in as one of them. */
  clients: v.array(v.object({ role: v.string(), address: v.string(), application: v.string() })),
  /** The connected poolers of each registered key. */
  poolers: v.record(v.string(), v.array(v.string())),
});
export type RotationStatus = v.InferOutput<typeof statusSchema>;

export const rotationStatus = command({
  args: onlyNode,
  result: statusSchema,
  permission: "admin",
  runsOn: "namedNode",
  run: (_context, _args, node: RotationNode) => readStatus(storeOf(node), node).catch(notReady),
});

async function readStatus(store: CredentialStore, node: RotationNode): Promise<RotationStatus> {
  const obstacles = await store.obstacles();
  const roles = obstacles.password === undefined ? await ownRoles(store, node) : [];
  const clients = [...((await node.server.loginRoles?.clients(roles)) ?? [])];
  const { ca } = await store.readStaged();
  const status = { key: await store.ownKey(), obstacles, roles, clients, poolers: node.poolers.byKey() };
  return { ...status, ...(ca && { nextCa: ca.certificate }) };
}

/** A superuser's password that the operator has chosen is the operator's to replace, even if it is in the file. */
async function ownRoles(store: CredentialStore, { server }: RotationNode): Promise<string[]> {
  if (server.loginRoles === undefined) return [];
  const [replication, superuser] = [await store.replicationRole(), "postgres"];
  const inFile = (await store.readPasswords()).get(superuser) ?? "";
  if (replication === superuser || !/^[0-9a-f]{48}$/.test(inFile)) return [replication];
  const passwords = [inFile, ...((await store.readStaged()).password?.roles[superuser] ?? [])];
  const verifier = (await server.loginRoles.read(superuser))?.verifier ?? "";
  return passwords.some((password) => store.verifies(verifier, password)) ? [replication, superuser] : [replication];
}

export const stepResultSchema = v.object({
  /** Null when the node is done. */
  waitingFor: v.nullable(v.string()),
  /** The fencing token from before the work. A failover can take a change of a role back. */
  token: v.nullable(v.string()),
  warnings: v.array(v.string()),
});

/** The node takes the action from its own copy of the plan. */
export const rotationStep = command({
  args: v.object({ node: nodeArg, step }),
  result: stepResultSchema,
  permission: "admin",
  runsOn: "namedNode",
  async run(context, args, node: RotationNode) {
    const work = await NodeStep.begin(context, node, storeOf(node), args.step);
    const { current } = context.state();
    return {
      waitingFor: await work.perform().catch(notReady),
      token: current && formatToken(current),
      warnings: work.warnings,
    };
  },
});

/** Completes the step that waits for the operator. A node that is down would fail the steps that follow. */
export const confirmRotation = command({
  args: v.object({ id: operationId, user: userArg }),
  result: noResult,
  permission: "admin",
  runsOn: "receiver",
  async run(context, { id, user }) {
    const active = activeRotation(context.state());
    if (active?.id !== id || !awaitsConfirmation(context.state()))
      throw new CommandError("no-operation", `operation ${id} is not waiting for a confirmation`);
    const down = active.plan.nodes.find(({ name }) => !context.isAlive(namedMember(context, name).id));
    if (down !== undefined) {
      const hint = `Start it, or remove it if it is lost. Or cancel the operation, and run "pg_replica rotate ca --skip ${down.name}".`;
      throw new CommandError("not-ready", `node "${down.name}" is unreachable`, hint);
    }
    const report = { messages: [`confirmed by ${requester(context, user)}`], warnings: [] };
    const step = { operation: id, index: active.index };
    accepted(context, await context.submit({ type: "completeStep", step, report }));
    return null;
  },
});

/** Answered only while the peer port is restricted to the members' own keys. */
export const newCredentials = command({
  args: v.object({ member: v.string(), step }),
  result: stagedSchema,
  permission: "admin",
  restrict(caller, { member }) {
    if (!("certifies" in caller) || caller.certifies(String(member))) return;
    throw new CommandError("wrong-certificate", "a node can fetch only its own credentials");
  },
  runsOn: "receiver",
  async run(context, args, node: RotationNode) {
    const work = await NodeStep.begin(context, node, storeOf(node), args.step);
    return work.shareWith(namedMember(context, args.member)).catch(notReady);
  },
});

/** Returns a digest. */
export const secretInUse = command({
  args: noArgs,
  result: v.string(),
  permission: "admin",
  runsOn: "receiver",
  run(_context, _args, node: RotationNode) {
    const store = storeOf(node);
    // The queue may still hold a step of an earlier rotation.
    return node.credentialKeeper.writes.run(async () => store.digest((await store.readSecrets())[0] ?? ""));
  },
});

export const roleVerifiers = command({
  args: v.object({ roles: v.array(v.string()) }),
  result: verifiersSchema,
  permission: "admin",
  runsOn: "receiver",
  run: (_context, { roles }, node: RotationNode) => readVerifiers(node.server, roles).catch(notReady),
});

export const dismissRotation = command({
  args: v.object({ user: userArg }),
  result: noResult,
  permission: "admin",
  runsOn: "receiver",
  async run(context, { user }) {
    accepted(context, await context.submit({ type: "dismissRotation", requestedBy: requester(context, user) }));
    return null;
  },
});
