/** What `remove` does about the credentials that the removed node has. */

import { type AgentClient, readView } from "../../../cli/client/agent-client.js";
import { readJoinSecret } from "../../../cli/client/credentials.js";
import { retry } from "../../../cli/client/retry.js";
import { CliError, describeError, exitCodes, hintOf } from "../../../cli/errors.js";
import type { Terminal } from "../../../cli/output/terminal.js";
import type { NodeView } from "../../../control/view/node-view.js";
import { type Credential, describeCredentials, rotateCommand, rotationTimeoutSeconds } from "../state/names.js";
import { hasStandbyCluster } from "./advice.js";
import { planUnattended, runUnattended } from "./rotate.js";

/** After a removal, and above all after its switchover, the standbys and the removed node's sessions need a moment. */
const settleMs = 10_000;

/**
 * Replaces the passwords and the secret, without which the machine can neither log in nor run a command. A new CA would have to
 * wait for the clients. The removal is complete whatever happens here.
 * @throws CliError if the machine keeps its access although the operator has not chosen that
 */
export async function revokeCredentials(
  agent: AgentClient,
  node: string,
  keeps: boolean,
  terminal: Terminal,
): Promise<void> {
  const view = await readView(agent).catch(() => null);
  const still = `${node} still has the cluster's credentials`;
  if (view === null || !isManaged(view, node)) {
    terminal.note(`${still}; to replace them, see "pg_replica rotate" on a member, or docs/operating/credentials.md`);
    return;
  }
  if (keeps) {
    terminal.note(
      `${still}; doctor warns until you run "pg_replica rotate all", or "pg_replica rotate --dismiss" if its disks were destroyed`,
    );
    return;
  }
  // A standby cluster has the passwords of its upstream.
  const credentials: Credential[] = view.standbyCluster ? ["secret"] : ["password", "secret"];
  const failure = (why: string, hint: string) =>
    new CliError(
      "cannot-rotate",
      `${node} was removed, but still has ${describeCredentials(credentials)}: ${why}`,
      `${hint} To replace them, run "${rotateCommand(credentials)}" on a member.`.trim(),
      exitCodes.failed,
    );
  if (view.self.name === node) throw failure("a removed node cannot start a rotation", "");
  if (agent.remote) throw failure("a rotation would cut off this command, which uses --host", "");
  if (credentials.includes("password") && hasStandbyCluster(view))
    throw failure("a standby cluster may share the passwords, and would stop following", "");
  try {
    const request = { credentials, skip: [], isConfirmed: false, timeoutMs: rotationTimeoutSeconds * 1000 };
    const plan = await retry(() => planUnattended(agent, request), { pauseMs: 500, deadlineMs: settleMs });
    terminal.print(`replacing ${describeCredentials(credentials)}, which ${node} has`);
    await runUnattended(agent, plan, terminal);
  } catch (error) {
    throw failure(describeError(error), hintOf(error));
  }
  if (view.standbyCluster) return;
  terminal.note(`${node} can still pose as a node to clients; to end that, run "${rotateCommand(["ca"])}"`);
}

/**
 * False if the credentials are the operator's. That includes a container's join secret and superuser's password, with which the
 * removed container could obtain the new credentials. A rotation would also keep new containers from joining.
 */
function isManaged(view: NodeView, node: string): boolean {
  const isRecorded = view.credentials?.removed.some(({ name }) => name === node) === true;
  return isRecorded && readJoinSecret(process.env) === "";
}
