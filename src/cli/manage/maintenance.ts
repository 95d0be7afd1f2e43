/** `maintenance`: one node is out of the cluster's plans while somebody works on it. */
import { maintenanceRisks } from "../../control/maintenance.js";
import { type AgentClient, readView } from "../client/agent-client.js";
import { CliError } from "../errors.js";
import { type ChangeOptions, isAgreed, type Terminal } from "../output/terminal.js";
import { memberNamed } from "./failover.js";
import { dryRun } from "./preflight.js";

export async function runMaintenance(
  agent: AgentClient,
  node: string,
  on: boolean,
  options: ChangeOptions,
  terminal: Terminal,
): Promise<void> {
  const view = await readView(agent);
  memberNamed(view, node);
  if (on && node === view.primary) {
    const hint = "Switch over to another node first: pg_replica switchover.";
    throw new CliError("is-primary", `${node} is the primary`, hint);
  }
  if (options.dryRun) await dryRun(agent, "maintenance", { node, on }, terminal);
  const effect = on
    ? `take ${node} out for maintenance: nobody promotes it, no commit waits for it, load balancers and alerts leave it out`
    : `end the maintenance of ${node}: it may be promoted and commits may wait for it again`;
  const risks = on ? maintenanceRisks(view, node).map((risk) => `\n${risk}`) : [];
  if (!(await isAgreed(terminal, effect, options, risks.join("")))) return;
  terminal.print(String(await agent.call("maintenance", { node, on })));
}
