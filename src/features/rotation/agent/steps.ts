/** The leader's side of a rotation: a step is over when every node has done its part. `plan.ts` puts the steps in order. */
import * as v from "valibot";
import {
  codeOf,
  isNotYet,
  type Kind,
  leaderOf,
  notYet,
  OperationError,
  poll,
  type RunContext,
  refusalOf,
} from "../../../agent/steps/step.js";
import { describeError } from "../../../control/errors.js";
import type { StepReport } from "../../../control/state/operations/record.js";
import { formatToken } from "../../../control/values/token.js";
import { credentialNames } from "../state/names.js";
import type { RotationPlan, RotationStep } from "../state/operation.js";
import { type RotationStatus, stepResultSchema } from "./commands.js";

/** Any other error may pass, as a node's crash or a failover does. */
const finalCodes = ["cannot-rotate", "not-provisioned", "unknown-node"];

const onEveryNode = { prepare: async () => ({}), run: runEverywhere };

export const rotation: Kind<RotationPlan> = {
  steps: {
    restrict: { prepare: checkPlan, run: runEverywhere },
    secure: { prepare: checkMembers, run: runEverywhere },
    suspend: onEveryNode,
    share: onEveryNode,
    use: onEveryNode,
    drop: onEveryNode,
    /** The command `confirmRotation` completes this step. */
    confirm: {
      async observe(context) {
        for (;;)
          await poll(context, { ms: Number.POSITIVE_INFINITY, everyMs: 1000 }, async () => notYet("no confirmation"));
      },
    },
  },
};

const outdated = (why: string) => new OperationError("cannot-rotate", why, "Run the command again.", true);

/** A member that the plan lacks would be cut off. */
async function checkMembers(context: RunContext, _step: RotationStep, plan: RotationPlan) {
  const { members, leaving } = leaderOf(context).state();
  const named = [...plan.skipped, ...plan.nodes.map(({ name }) => name)];
  const changed = members.find(({ id, name }) => !named.includes(name) || leaving.includes(id));
  if (changed !== undefined) throw outdated(`node "${changed.name}" is joining or leaving the cluster`);
  return {};
}

/** A member whose key has changed since the plan was made would be cut off. */
async function checkPlan(context: RunContext, step: RotationStep, plan: RotationPlan) {
  await checkMembers(context, step, plan);
  const keys = new Map<string, string>();
  await untilAllDone(context, plan, async (node) => {
    if (!keys.has(node)) keys.set(node, ((await context.call("rotationStatus", { node })) as RotationStatus).key);
    if (plan.nodes.some(({ name, key }) => name === node && key === keys.get(node))) return null;
    throw outdated(`node "${node}" has a new key`);
  });
  return {};
}

async function runEverywhere(context: RunContext, current: RotationStep, plan: RotationPlan): Promise<StepReport> {
  const { state, submit, step } = leaderOf(context);
  const command = current.action === "secure" ? "securingStep" : "rotationStep";
  const done = new Map<string, v.InferOutput<typeof stepResultSchema>>();
  // A failover can take a change of a role back, so only answers under the current token count.
  const isDone = (node: string, { current: token } = state()) =>
    done.get(node)?.token === (token && formatToken(token));
  await untilAllDone(
    context,
    plan,
    async (node) => {
      if (isDone(node)) return null;
      const result = v.parse(stepResultSchema, await context.call(command, { node, step }));
      if (result.waitingFor === null) done.set(node, result);
      return result.waitingFor;
    },
    async () => {
      if (!plan.nodes.every(({ name }) => isDone(name))) return "the primary has changed";
      const outcome = await submit({ type: "rotationProgress", step });
      return outcome.ok ? null : outcome.message;
    },
  );
  const messages = current.action === "drop" ? [`replaced ${credentialNames[current.credential]}`] : [];
  return { messages, warnings: [...done.values()].flatMap(({ warnings }) => warnings) };
}

/** `ask` and `conclude` resolve with what they are waiting for, or with null. */
async function untilAllDone(
  context: RunContext,
  { nodes, timeoutMs, steps }: RotationPlan,
  ask: (node: string) => Promise<string | null>,
  conclude: () => Promise<string | null> = async () => null,
): Promise<void> {
  const { gossip } = leaderOf(context);
  // A node that is being rewound or re-cloned is on its way.
  const progress = () => [...gossip.values()].flatMap((heard) => heard.gossip.rejoinPercent ?? []).join() || null;
  const waitingAt = (node: string) =>
    ask(node).then(
      (waiting) => (waiting === null ? [] : [`${node}: ${waiting}`]),
      (error: unknown) => {
        if (error instanceof OperationError) throw error;
        if (finalCodes.includes(codeOf(error))) throw refusalOf(error);
        return [`${node}: ${describeError(error).replace(`${node}: `, "")}`];
      },
    );
  const seen = await poll(context, { ms: timeoutMs, progress }, async () => {
    const waiting = (await Promise.all(nodes.map(({ name }) => waitingAt(name)))).flat();
    const why = waiting.length > 0 ? waiting.join("; ") : await conclude();
    return why === null ? {} : notYet(why);
  });
  if (!isNotYet(seen)) return;
  throw new OperationError(
    "timeout",
    `the nodes made no progress for ${timeoutMs} ms: ${seen.why}`,
    `The nodes still work together. Repair the node, ${steps[0]?.action === "secure" ? 'and run "pg_replica secure" again' : 'or leave it out with "--skip"'}.`,
  );
}
