/** Checks that a cluster can be secured, and chooses the steps. It changes nothing. */
import { OperationError } from "../../../agent/steps/step.js";
import { isAgentAlive } from "../../../control/diagnosis/outlook.js";
import { exclusionOf } from "../../../control/operations/conflict.js";
import type { NodeView } from "../../../control/view/node-view.js";
import { type RotationPlan, type SecuringStage, securingStages } from "../state/operation.js";
import type { SecuringStatus } from "./store.js";

const texts: Readonly<Record<SecuringStage, string>> = {
  share: "create a CA, and issue each node's certificate",
  accept: "accept the new credentials on the Raft port",
  use: "use them between the agents",
  require: "require TLS and the cluster secret on the Raft port",
  role: "provide a replication role",
  admit: "admit that role to PostgreSQL over TLS",
  connect: "replicate as that role over TLS",
  finish: "enable join tokens and rotation",
};

const refuse = (code: string, message: string, hint: string) => new OperationError(code, message, hint, true);

/** Resolves with null if there is nothing to do. @throws OperationError */
export async function planSecuring(
  view: NodeView,
  timeoutMs: number,
  statusOf: (node: string) => Promise<SecuringStatus>,
): Promise<{ plan: RotationPlan; nodes: Array<SecuringStatus & { name: string }> } | null> {
  const busy = exclusionOf(view);
  if (busy !== null) throw refuse(busy.code, busy.message, 'See "pg_replica operation show".');
  const nodes: Array<SecuringStatus & { name: string; hasData: boolean }> = [];
  // A node that is being replaced has two member records for a while.
  const members = [...new Map(view.members.map((member) => [member.name, member])).values()];
  const absent = members.find((member) => !isAgentAlive(member, view));
  if (absent !== undefined) {
    const hint = "Start it. Or remove it, and add it with a join token afterwards.";
    throw refuse("not-ready", `node "${absent.name}" is unreachable`, hint);
  }
  const asked = members.map(({ name, role }) => ({ name, role, answer: statusOf(name) }));
  // Report the first node's refusal, whichever arrives first.
  await Promise.allSettled(asked.map(({ answer }) => answer));
  for (const { name, role, answer } of asked) {
    const status = await answer;
    const twin = nodes.find(({ directory }) => directory === status.directory);
    if (twin !== undefined) {
      const message = `nodes "${twin.name}" and "${name}" would share one directory for their credentials`;
      throw refuse("cannot-rotate", message, "Give each node a machine or container of its own.");
    }
    nodes.push({ ...status, name, hasData: role !== "witness" });
  }
  if (nodes.every(({ progress }) => progress === "finished")) return null;
  // Credentials that any node may be using must stay.
  const [source] = ["finished", "used", "stored", "none"].flatMap((wanted) =>
    nodes.filter(({ progress, hasData }) => hasData && progress === wanted),
  );
  if (source === undefined) throw refuse("no-primary", "there is no data node", "See pg_replica list.");
  const user = nodes.find(({ progress }) => progress === "used" || progress === "finished");
  if (source.progress === "none" && user !== undefined) {
    const message = `witness "${user.name}" uses credentials that no data node has`;
    throw refuse("cannot-rotate", message, "Remove it, and add it with a join token afterwards.");
  }
  const plan: RotationPlan = {
    kind: "rotation",
    steps: securingStages.map((securing) => ({ action: "secure", node: source.name, text: texts[securing], securing })),
    timeoutMs,
    credentials: [],
    nodes: nodes.map(({ name }) => ({ name, key: "any" })),
    skipped: [],
    source: source.name,
    roles: [],
  };
  return { plan, nodes };
}
