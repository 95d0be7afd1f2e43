/**
 * Keeps the proxies on a clone of a member's machine from leading its clients to the original. Only the machine's node can tell,
 * because operators copy a pooler's directory to application hosts on purpose.
 */
import { resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { advertisedHost, findCopy } from "../../../../agent/adapters/location.js";
import type { Terminal } from "../../../../cli/output/terminal.js";
import { bracketed } from "../../../../control/diagnosis/view.js";
import { readOriginals } from "../../../../postgres/directory/originals.js";
import { readControllerSettings } from "../directory/files.js";
import { readMachineNode } from "../nodes/machine-node.js";
import { Pooler } from "../pgbouncer/pgbouncer.js";

const retryMs = 1000;

export async function waitOnClonedMachine(given: string, terminal: Terminal): Promise<void> {
  const directory = resolve(given);
  for (let reported = ""; ; await sleep(retryMs)) {
    const settings = readControllerSettings(directory);
    // A pooler that runs as another user cannot read the node's files.
    const problem = settings && (await findProblem(settings.agents).catch(() => null));
    if (settings === null || problem === null) return;
    if (problem !== reported) terminal.note(`not serving: ${problem}`);
    reported = problem;
    // PgBouncer may have been started without this check.
    await new Pooler(directory, settings.port, () => undefined).close().catch(() => undefined);
  }
}

async function findProblem(agents: readonly string[]): Promise<string | null> {
  const node = await readMachineNode();
  if (node === null) return null;
  const copy = await findCopy(node);
  if (copy !== null) return `${copy.problem}. ${copy.fix}`;
  const follows = (host = "") => agents.some((agent) => agent.includes(`//${bracketed(host)}:`));
  if (follows(advertisedHost(node)) || !readOriginals(node.pgdata).some(({ hosts }) => hosts.some(follows)))
    return null;
  return "this proxy belongs to the cluster that the machine was copied from. Set it up again.";
}
