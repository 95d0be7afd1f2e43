/** Waits until the nodes have applied a change of the cluster configuration. The change itself waits only a few seconds. */
import type { ChangeResult } from "../../../agent/config/messages.js";
import { type AgentClient, memberNamed, readView } from "../../../cli/client/agent-client.js";
import { waitUntil } from "../../../cli/client/wait-until.js";
import { CliError, exitCodes } from "../../../cli/errors.js";
import { isAgentAlive } from "../../../control/diagnosis/outlook.js";

const limitMs = 300_000;
const pollMs = 200;

/** @param absent the nodes that get the change when they return @throws CliError */
export async function requireApplied(
  agent: AgentClient,
  { version, nodes }: Pick<ChangeResult, "version" | "nodes">,
  absent: readonly string[],
): Promise<void> {
  for (const { node, state, error } of nodes) {
    if (state === "applied" || absent.includes(node)) continue;
    const cause = error ?? (await whyNotApplied(agent, node, version));
    if (cause === null) continue;
    const message = `node "${node}" has not applied the configuration: ${cause}`;
    throw new CliError("not-applied", message, "Run this command again.", exitCodes.failed);
  }
}

/** Returns null once the node has applied that version. */
async function whyNotApplied(agent: AgentClient, node: string, version: number): Promise<string | null> {
  let cause: string | null = null;
  const wait = await waitUntil(limitMs, pollMs, async () => {
    const view = await readView(agent);
    const member = memberNamed(view, node);
    if ((member.config?.version ?? 0) >= version) return true;
    const failure = member.findings?.find(({ check, level }) => check === "config" && level === "error");
    cause = isAgentAlive(member, view) ? (failure?.problem ?? null) : "it is unreachable";
    return cause !== null || `it has not finished within ${limitMs / 1000} s`;
  });
  return wait.kind === "timed-out" ? wait.why : cause;
}
