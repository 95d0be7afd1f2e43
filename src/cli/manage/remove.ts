/** `remove`: removes a node from the cluster permanently. */

import type { MemberView, NodeView } from "../../control/view/node-view.js";
import { healthyPrimary } from "../../control/view/progress.js";
import { type AgentClient, memberNamed, readInformedView, readView } from "../client/agent-client.js";
import { dryRun, warnOfCommits } from "../client/preflight.js";
import { propose } from "../client/propose.js";
import { waitUntil } from "../client/wait-until.js";
import { CliError, exitCodes } from "../errors.js";
import { cliFeatures } from "../features.js";
import { type ChangeOptions, isAgreed, type Terminal } from "../output/terminal.js";
import { runFailover } from "./failover.js";
import { warnOfUnloggedData } from "./unlogged.js";

export interface RemoveOptions extends ChangeOptions {
  /** Allows removing the primary, after a switchover. */
  readonly force: boolean;
  readonly keepsCredentials: boolean;
  /** How long to wait for the removal. */
  readonly deadlineMs: number;
}

const pollMs = 100;

export async function runRemove(
  agent: AgentClient,
  node: string,
  options: RemoveOptions,
  terminal: Terminal,
): Promise<void> {
  const before = await readInformedView(agent);
  const member = checkRemoval(before, node, options.force);
  const isPrimary = node === before.primary;
  const cluster = `cluster ${before.clusterId ?? "?"}`;
  const what = isPrimary
    ? `switch over from the primary ${node} to the most advanced standby, then remove ${node} from ${cluster}`
    : `remove ${node}, ${describe(member)}, from ${cluster}`;
  if (options.dryRun) {
    if (isPrimary) await dryRun(agent, "failover", { planned: healthyPrimary(before) !== undefined, warned: true });
    // The primary will be a standby by the time it is removed.
    await dryRun(agent, "remove", { node }).catch((error: unknown) => {
      if (!(isPrimary && error instanceof CliError && error.code === "is-primary")) throw error;
    });
  }
  warnOfCommits(before, terminal, { removed: [node], ...(isPrimary && { successor: null }) });
  const loss = isPrimary && healthyPrimary(before) !== undefined ? await warnOfUnloggedData(agent, terminal) : "";
  if (!options.keepsCredentials)
    terminal.note("passwords and a secret from setup or secure are replaced too, unless you add --keep-credentials");
  if (!(await isAgreed(terminal, what + loss, options))) return;
  if (isPrimary) await switchOver(agent, before, options.deadlineMs, terminal);
  const isGone = async () => {
    const { self, members } = await readView(agent);
    // A removed node is notified, but receives no further log entries.
    return !members.some(({ id }) => id === member.id) || (self.id === member.id && self.state === "removed");
  };
  const { deadlineMs } = options;
  const answer = await propose(agent, "remove", { node }, { deadlineMs, terminal, isDone: isGone }).catch(
    async (error: unknown) => {
      // The leader may disconnect the removed node before that node has the answer to its own request.
      if (error instanceof CliError && error.code === "timeout" && (await isGone().catch(() => false))) return null;
      throw error;
    },
  );
  if (answer !== null) terminal.note(String(answer));
  const wait = await waitUntil(deadlineMs, pollMs, async () => (await isGone()) || `${node} is still a member`);
  if (wait.kind === "timed-out") {
    const hint =
      "The removal continues: commits may still need the node until other standbys stream. See pg_replica list.";
    throw new CliError(
      "timeout",
      `the removal did not finish within ${deadlineMs} ms: ${wait.why}`,
      hint,
      exitCodes.failed,
    );
  }
  terminal.print(`${node} is no longer a member`);
  for (const feature of cliFeatures.parts)
    await feature.afterRemoval?.(agent, node, options.keepsCredentials, terminal);
}

/** Shuts the primary down cleanly. If it is dead or partitioned, this becomes the failover that is due anyway. */
async function switchOver(agent: AgentClient, before: NodeView, deadlineMs: number, terminal: Terminal): Promise<void> {
  const kind = healthyPrimary(before) === undefined ? "failover" : "switchover";
  const options = { candidate: null, allowDataLoss: false, deadlineMs, yes: true, dryRun: false, hasWarned: true };
  await runFailover(agent, { ...options, kind }, terminal);
}

/** @throws CliError if the view shows that the cluster would refuse */
function checkRemoval(view: NodeView, node: string, force: boolean): MemberView {
  const member = memberNamed(view, node);
  if (!view.members.some(({ id, role }) => id !== member.id && role !== "witness") && member.role !== "witness") {
    throw new CliError("last-data-node", `${node} is the last node that holds data`, "Add another data node first.");
  }
  if (node === view.primary && !force) {
    const hint = "Switch over to another node first (pg_replica switchover), or use --force to do both.";
    throw new CliError("is-primary", `${node} is the primary`, hint);
  }
  return member;
}

function describe({ role, state }: MemberView): string {
  if (role === "witness") return "a witness";
  return state === "streaming" ? "which is streaming and will stop replicating" : `which is ${state}`;
}
