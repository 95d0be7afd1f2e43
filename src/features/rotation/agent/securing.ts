/** One node's part in `secure` (docs/internals/rotation.md). Like those of any rotation, its steps can be repeated. */
import * as v from "valibot";
import { CommandError } from "../../../agent/errors.js";
import { command } from "../../../agent/requests/command.js";
import { type CommandContext, namedMember, requireNoConflict } from "../../../agent/requests/context.js";
import { nodeArg, onlyNode, stepArg } from "../../../agent/requests/schemas.js";
import { modeOf } from "../../../agent/runtime/mode.js";
import type { StepId } from "../../../control/state/operations/record.js";
import { formatToken, tokensEqual } from "../../../control/values/token.js";
import type { SecuringStage } from "../state/operation.js";
import { notReady, stepResultSchema } from "./commands.js";
import { confirmedRotation, type RotatingNode, whyNoLogin } from "./node-step.js";
import { type Securer, securingStatusSchema } from "./store.js";

export interface SecuringNode extends RotatingNode {
  readonly securer: Securer | undefined;
}

interface Step {
  readonly id: StepId;
  readonly stage: SecuringStage;
  readonly source: string;
}

export const securingStatus = command({
  args: onlyNode,
  result: securingStatusSchema,
  permission: "admin",
  runsOn: "namedNode",
  run: (_context, _args, node: SecuringNode) => securerOf(node).status().catch(notReady),
});

export const securingStep = command({
  args: v.object({ node: nodeArg, step: v.unwrap(stepArg) }),
  result: stepResultSchema,
  permission: "admin",
  runsOn: "namedNode",
  async run(context, args, node: SecuringNode) {
    const step = await confirmedStep(context, args.step);
    const { current } = context.state();
    const warnings: string[] = [];
    const waitingFor = await perform(context, node, step, warnings).catch(notReady);
    return { waitingFor, token: current && formatToken(current), warnings };
  },
});

export const firstCredentials = command({
  args: v.object({ member: v.string(), step: v.unwrap(stepArg), request: v.string() }),
  result: v.string(),
  permission: "admin",
  restrict(caller, { member }) {
    if (!("certifies" in caller) || caller.certifies(String(member))) return;
    throw new CommandError("wrong-certificate", "a node can fetch only its own credentials");
  },
  runsOn: "receiver",
  async run(context, args, node: SecuringNode) {
    const step = await confirmedStep(context, args.step);
    if (step.stage !== "share" || step.source !== node.selfName)
      throw new CommandError("stale-step", "this node is not distributing credentials");
    await perform(context, node, step, []).catch(notReady);
    return securerOf(node).grant(namedMember(context, args.member), args.request).catch(notReady);
  },
});

function securerOf({ securer }: SecuringNode): Securer {
  if (securer === undefined) throw new CommandError("cannot-rotate", "this agent cannot store credentials");
  return securer;
}

async function confirmedStep(context: CommandContext, id: StepId): Promise<Step> {
  const { step, plan } = await confirmedRotation(context, id);
  if (step.action !== "secure") throw new CommandError("stale-step", 'this step is not part of "secure"');
  return { id, stage: step.securing, source: plan.source };
}

/** Resolves with what the node is waiting for, or with null when it is done. */
async function perform(
  context: CommandContext,
  node: SecuringNode,
  { id, stage, source }: Step,
  warnings: string[],
): Promise<string | null> {
  if (stage === "role") return provideRole(context, node, warnings);
  const noLogin = stage === "finish" ? await whyNoLogin(context, node) : null;
  if (noLogin !== null) return noLogin;
  const [securer, keeper] = [securerOf(node), node.credentialKeeper];
  const askSource = async (request: string): Promise<string> =>
    String(
      await context.askMember(namedMember(context, source), "firstCredentials", {
        member: node.selfName,
        step: id,
        request,
      }),
    );
  return keeper.writes.run(async () => {
    requireNoConflict(context, id);
    if (keeper.loadedFor?.operation === id.operation && keeper.loadedFor.index === id.index) return null;
    if (stage === "share") await (source === node.selfName ? securer.generate() : securer.obtain(askSource));
    const waiting = stage === "share" ? null : await securer.advance(stage);
    if (waiting === null) keeper.loadedFor = id;
    return waiting;
  });
}

/** The primary creates the role, and a standby waits until it has replayed that in the primary's history. */
async function provideRole(context: CommandContext, node: SecuringNode, warnings: string[]): Promise<string | null> {
  if (!modeOf(node.config()).hasData) return null;
  const { loginRoles } = node.server;
  const { self, token, phase, standbyCluster } = context.view();
  const isCurrent =
    self.writable || (self.state === "streaming" && phase === "steady" && tokensEqual(self.token, token));
  if (loginRoles === undefined || !(isCurrent || standbyCluster))
    return `its server is ${self.state}, and does not follow the primary yet`;
  const role = await securerOf(node).role();
  if ((await loginRoles.read(role)) !== undefined) return null;
  if (self.writable) await securerOf(node).createRole();
  else if (!self.replayDelayMs) return `it has not replayed the creation of role "${role}"`;
  else warnings.push(`no node can log in to node "${self.name}" until its delayed replay has created role "${role}"`);
  return null;
}
