/** `secure`: gives a running cluster the credentials that `setup` creates. */
import { credentialsDirectory, credentialFiles as files } from "../../../agent/adapters/provisioning/files.js";
import { type AgentClient, readInformedView } from "../../../cli/client/agent-client.js";
import { rethrowForCli } from "../../../cli/operations/errors.js";
import { runOperation } from "../../../cli/operations/run.js";
import { printable } from "../../../cli/output/formats.js";
import { type ChangeOptions, isAgreed, type Terminal } from "../../../cli/output/terminal.js";
import { planSecuring } from "../agent/securing-plan.js";

const result = "TLS, join tokens, certificate renewal and rotation";

export async function runSecure(
  agent: AgentClient,
  timeoutMs: number,
  options: ChangeOptions,
  terminal: Terminal,
): Promise<void> {
  const view = await readInformedView(agent);
  const planned = await planSecuring(view, timeoutMs, (node) => agent.call("securingStatus", { node })).catch(
    rethrowForCli,
  );
  if (planned === null)
    return terminal.print(`pg_replica already keeps every node's credentials in ${credentialsDirectory}`);
  const { plan, nodes } = planned;
  const print = (...lines: Array<string | false>): void =>
    terminal.print(lines.flatMap((line) => (line === false ? [] : printable(line))).join("\n"));
  const keepers = nodes.filter(({ keeps }) => keeps.length > 0);
  print(
    `Nodes: ${nodes.map(({ name }) => name).join(", ")}`,
    ...plan.steps.map(({ text }, at) => `${String(at + 1).padStart(3)}  ${text}`),
    ...keepers.map(({ name, keeps }) => `Node ${name} keeps its ${keeps.join(" and ")}, which you continue to renew.`),
    `Commands that use --host will need the files in ${credentialsDirectory}.`,
  );
  if (!(await isAgreed(terminal, `give the cluster ${result}`, options))) return;
  await runOperation(agent, plan, terminal);
  print(
    "",
    `The cluster now has ${result}. What is left to you:`,
    '  - Run "pg_replica rotate secret". Until then, copies of the former secret remain valid.',
    view.standbyCluster === undefined &&
      "  - Unless a standby cluster or another program uses the former replication login, change its password.",
    keepers.length > 0
      ? "  - A node that joins with a token has a certificate from the new CA. If clients need yours, install it there too."
      : `  - Give ${files.ca} to the clients that should verify the servers.`,
  );
}
