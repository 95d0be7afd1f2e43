/** `pg_replica token create`, `token list` and `token revoke`. */
import { joinTokenId } from "../../control/membership/join-tokens.js";
import { activeOperation, operationName } from "../../control/operations/progress.js";
import { parseJoinToken, sha256 } from "../../transport/join-token.js";
import { type AgentClient, readView } from "../client/agent-client.js";
import { formatted, parseFormat, prettyTable } from "../output/formats.js";
import type { Terminal } from "../output/terminal.js";

const columns = [
  { key: "id", title: "ID" },
  { key: "status", title: "Status" },
  { key: "expires", title: "Expires" },
  { key: "uses", title: "Uses", right: true },
  { key: "used_by", title: "Used by" },
];

export async function runTokenCreate(
  agent: AgentClient,
  limits: { readonly ttl: number; readonly uses: number },
  formatName: string,
  terminal: Terminal,
): Promise<void> {
  const format = parseFormat(formatName);
  const active = activeOperation(await readView(agent));
  const token = await agent.call("createToken", limits);
  const ended = active && (await readView(agent)).operations?.find(({ id }) => id === active.id);
  if (ended?.status === "canceled")
    terminal.note(
      `${operationName(ended)} was canceled so that a node can join; "pg_replica doctor" shows how to finish it`,
    );
  const id = idOf(token);
  const listed = format === "pretty" ? [] : await agent.call("listTokens");
  // The node may not have applied the token's entry yet.
  const expires =
    listed.find((token) => token.id === id)?.expires ?? new Date(Date.now() + limits.ttl * 1000).toISOString();
  const created = { token, id, expires, uses: limits.uses };
  terminal.print(formatted(format, created, [Object.keys(created), [created]], () => token));
}

export async function runTokenList(agent: AgentClient, format: string, terminal: Terminal): Promise<void> {
  const tokens = await agent.call("listTokens");
  const rows = tokens.map((token) => ({ ...token, used_by: token.used_by.join(",") }));
  const pretty = () => (rows.length === 0 ? "no join tokens" : prettyTable("", { columns, rows }, (_, text) => text));
  terminal.print(formatted(parseFormat(format), tokens, [columns.map(({ key }) => key), rows], pretty));
}

export async function runTokenRevoke(agent: AgentClient, idOrToken: string, terminal: Terminal): Promise<void> {
  const id = idOf(idOrToken);
  await agent.call("revokeToken", { id });
  terminal.print(`join token ${id} is revoked`);
}

function idOf(idOrToken: string): string {
  const token = parseJoinToken(idOrToken);
  return token === null ? idOrToken : joinTokenId(sha256(token.secret));
}
