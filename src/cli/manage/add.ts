/** `add`: makes a running standby that has pg_replica loaded a member of this cluster. */

import { pollPauseMs } from "../../control/values/backoff.js";
import { streamsWithoutConnections, withoutConnectionsText } from "../../control/view/progress.js";
import { type AgentClient, readView } from "../client/agent-client.js";
import { waitUntil } from "../client/wait-until.js";
import { CliError, exitCodes } from "../errors.js";
import { type ChangeOptions, isAgreed, type Terminal } from "../output/terminal.js";

export interface AddOptions extends ChangeOptions {
  /** How long to wait until the node votes. */
  readonly deadlineMs: number;
}

export async function runAdd(agent: AgentClient, dsn: string, options: AddOptions, terminal: Terminal): Promise<void> {
  // Check both servers before changing anything.
  const plan = await agent.call("add", { dsn, dry_run: true });
  if (!(await isAgreed(terminal, plan.text, options))) return;
  const { node, memberId, text } = await agent.call("add", { dsn });
  terminal.note(text);
  await waitUntilVoter(agent, node, memberId, options.deadlineMs);
  terminal.note(
    `each node's pg_hba.conf must admit ${node}, since any node can become the primary; run "pg_replica explain" on ${node} to list the missing lines`,
  );
  terminal.print(`${node} is a voter of the cluster`);
}

async function waitUntilVoter(agent: AgentClient, node: string, id: number | null, deadlineMs: number): Promise<void> {
  const wait = await waitUntil(deadlineMs, pollPauseMs, async () => {
    const member = (await readView(agent)).members.find((member) => member.id === id);
    if (member === undefined) return "it is not a member";
    if (member.raftRole === "learner" && streamsWithoutConnections(member)) return `it ${withoutConnectionsText}`;
    return ["voter", "leader"].includes(member.raftRole) || `it is ${member.raftRole}, ${member.state}`;
  });
  if (wait.kind === "met") return;
  throw new CliError(
    "timeout",
    `${node} did not become a voter within ${deadlineMs} ms: ${wait.why}`,
    "It may still be catching up. See pg_replica list and that server's log.",
    exitCodes.failed,
  );
}
