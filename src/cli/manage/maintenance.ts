/** `maintenance`: takes a node out of service or returns it. */
import { maintenanceRisks } from "../../control/diagnosis/commit-risks.js";
import { type AgentClient, memberNamed, readInformedView } from "../client/agent-client.js";
import { dryRun } from "../client/preflight.js";
import { CliError } from "../errors.js";
import { type ChangeOptions, isAgreed, type Terminal } from "../output/terminal.js";

export async function runMaintenance(
  agent: AgentClient,
  node: string,
  on: boolean,
  options: ChangeOptions,
  terminal: Terminal,
): Promise<void> {
  const view = await readInformedView(agent);
  memberNamed(view, node);
  if (on && node === view.primary) {
    const hint = "Switch over to another node first: pg_replica switchover.";
    throw new CliError("is-primary", `${node} is the primary`, hint);
  }
  if (options.dryRun) await dryRun(agent, "maintenance", { node, on });
  const effect = on
    ? `take ${node} out for maintenance: it is not promoted, does not confirm commits, and is left out of load balancing and alerts`
    : `end the maintenance of ${node}: it may be promoted and commits may wait for it again`;
  const risks = on ? maintenanceRisks(view, node) : [];
  // The agent's answer states the risks too, but that is too late for an operator who has to confirm.
  if (!options.yes && !options.dryRun) for (const risk of risks) terminal.note(risk);
  if (!(await isAgreed(terminal, effect, options, risks.map((risk) => `\n${risk}`).join("")))) return;
  terminal.print(await agent.call("maintenance", { node, on }));
}
