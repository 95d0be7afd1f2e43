/** Standbys compare themselves with the primary, so `config check` on the primary has to ask them. */
import type { Finding } from "../../control/api/findings.js";
import { type AgentClient, readView } from "../client/agent-client.js";
import { freshFindings } from "../inspect/doctor.js";

export async function standbyDrift(agent: AgentClient): Promise<Finding[]> {
  const view = await readView(agent);
  if (view.primary !== view.self.name) return [];
  const driftOn = async (node: string) =>
    (await freshFindings(agent, node))
      .filter(({ check }) => check === "drift")
      .map((finding) => ({ ...finding, blocks: [], problem: `on node "${node}", ${finding.problem}` }));
  return (
    await Promise.all(view.members.filter(({ role }) => role === "standby").map(({ name }) => driftOn(name)))
  ).flat();
}
