/** Checks that a cluster can be rotated, and chooses the steps. It changes nothing. */

import { OperationError } from "../../../agent/steps/step.js";
import { isAgentAlive } from "../../../control/diagnosis/outlook.js";
import { exclusionOf } from "../../../control/operations/conflict.js";
import { majorityOf } from "../../../control/state/queries.js";
import type { MemberView, NodeView } from "../../../control/view/node-view.js";
import { catchUpHint } from "../state/findings.js";
import { type Credential, credentialNames, credentials, rotateCommand } from "../state/names.js";
import type { RotationPlan, RotationStep } from "../state/operation.js";
import type { RotationStatus } from "./commands.js";

export interface RotationRequest {
  readonly credentials: readonly Credential[];
  readonly skip: readonly string[];
  /** The operator has said in advance that no client needs the new CA. */
  readonly isConfirmed: boolean;
  readonly timeoutMs: number;
}

const refuse = (code: string, message: string, hint: string) => new OperationError(code, message, hint, true);

/** Returns the members that take part. @throws OperationError */
export function chooseNodes(view: NodeView, { credentials: wanted, skip }: RotationRequest): MemberView[] {
  const busy = exclusionOf(view);
  if (busy !== null) throw refuse(busy.code, busy.message, 'See "pg_replica operation show".');
  // A node that is being replaced has two member records for a while.
  const members = [...new Map(view.members.map((member) => [member.name, member])).values()];
  for (const name of skip) {
    const member = members.find((member) => member.name === name);
    const names = members.map((member) => member.name).join(", ");
    if (member === undefined) throw refuse("unknown-node", `there is no node "${name}"`, `The nodes are: ${names}.`);
    if (isAgentAlive(member, view) || name === view.primary) {
      const what = name === view.primary ? "the primary" : "running";
      throw refuse("cannot-rotate", `cannot skip node "${name}", which is ${what}`, "Stop it first, or omit --skip.");
    }
  }
  const nodes = members.filter(({ name }) => !skip.includes(name));
  for (const member of nodes) requireReady(view, member, wanted);
  const votes = (some: readonly MemberView[]) =>
    some.filter(({ raftRole }) => /^(leader|voter)$/.test(raftRole)).length;
  if (votes(nodes) < majorityOf(votes(members)))
    throw refuse("no-majority", "a majority of the voters must take part", "Start the missing nodes.");
  if (wanted.includes("password") && view.standbyCluster !== undefined) {
    const hint = `Rotate them in the upstream cluster. Here, run "${rotateCommand(["secret"])}".`;
    throw refuse("cannot-rotate", "a standby cluster has the passwords of its upstream", hint);
  }
  return nodes;
}

function requireReady(view: NodeView, member: MemberView, wanted: readonly Credential[]): void {
  const { name, role, state } = member;
  if (!isAgentAlive(member, view)) {
    const hint = `Start it, remove it, or add "--skip ${name}" and give it the new credentials later.`;
    throw refuse("not-ready", `node "${name}" is unreachable`, hint);
  }
  if (view.credentials?.leftOut.includes(name))
    throw refuse("not-ready", `node "${name}" was skipped by an earlier rotation`, catchUpHint(name));
  if (role === "witness" || role === "primary") return;
  if (wanted.includes("password") ? state !== "streaming" : wanted.includes("ca") && role !== "standby")
    throw refuse("not-ready", `node "${name}" is ${state}, and not streaming`, 'See "pg_replica doctor".');
}

/** @param statuses by the name of each node that takes part @throws OperationError */
export function planRotation(
  view: NodeView,
  request: RotationRequest,
  statuses: ReadonlyMap<string, RotationStatus>,
): RotationPlan {
  const wanted = credentials.filter((credential) => request.credentials.includes(credential));
  requireNoObstacle(wanted, statuses);
  const roles = wanted.includes("password") ? (statuses.get(view.primary ?? "")?.roles ?? []) : [];
  // The source may reuse the CA of an unfinished rotation, whose key a node that has joined since then lacks.
  const dataNodes = view.members.filter(({ name, role }) => role !== "witness" && statuses.has(name));
  const source = (dataNodes.find(({ name }) => statuses.get(name)?.nextCa !== undefined) ?? dataNodes[0])?.name;
  if (source === undefined || (wanted.includes("password") && roles.length === 0))
    throw refuse("no-primary", "there is no healthy primary", "See pg_replica list.");
  const stepsOf = (credential: Credential): RotationStep[] =>
    Object.entries(stepDescriptions(credential, roles[1], request.isConfirmed)).map(
      ([action, text]) => ({ action, node: source, text, credential }) as RotationStep,
    );
  return {
    kind: "rotation",
    steps: [
      { action: "restrict", node: source, text: "admit only the members to the Raft port" },
      ...wanted.flatMap(stepsOf),
    ],
    timeoutMs: request.timeoutMs,
    credentials: wanted,
    nodes: [...statuses].map(([name, { key }]) => ({ name, key })),
    skipped: [...new Set(request.skip)],
    source,
    roles,
  };
}

function requireNoObstacle(wanted: readonly Credential[], statuses: ReadonlyMap<string, RotationStatus>): void {
  const possible = wanted.filter((credential) =>
    [...statuses.values()].every(({ obstacles }) => !obstacles[credential]),
  );
  for (const [name, { obstacles }] of statuses) {
    const blocked = wanted.find((credential) => obstacles[credential]);
    if (blocked === undefined) continue;
    const others = possible.length === 0 ? "" : ` For the rest, run "${rotateCommand(possible)}".`;
    throw refuse(
      "cannot-rotate",
      `cannot replace ${credentialNames[blocked]} on node "${name}": ${obstacles[blocked]}`,
      `Correct that, or see "Rotating by hand" in docs/operating/credentials.md.${others}`,
    );
  }
}

/** By action, in order. */
function stepDescriptions(credential: Credential, superuser: string | undefined, isConfirmed: boolean) {
  if (credential === "secret")
    return { share: "accept a new cluster secret", use: "use the new secret", drop: "reject the old secret" };
  if (credential === "password") {
    return {
      ...(superuser !== undefined && { suspend: `reject the password of role ${superuser}` }),
      share: "distribute new passwords",
      use: "set the new passwords",
      drop: "end the sessions of other machines",
    };
  }
  return {
    share: "trust a new CA",
    ...(!isConfirmed && { confirm: "wait for the confirmation that clients trust the new CA" }),
    use: "issue certificates from the new CA",
    drop: "stop trusting the old CA",
  };
}
