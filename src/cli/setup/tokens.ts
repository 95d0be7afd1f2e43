/** `pg_replica token list` and `token revoke`. */
import { joinTokenId } from "../../control/membership/join-tokens.js";
import { parseJoinToken, sha256 } from "../../transport/join-token.js";
import type { AgentClient } from "../client/agent-client.js";
import { formatted, parseFormat, prettyTable } from "../output/formats.js";
import type { Terminal } from "../output/terminal.js";

const columns = [
  { key: "id", title: "ID" },
  { key: "status", title: "Status" },
  { key: "expires", title: "Expires" },
  { key: "uses", title: "Uses", right: true },
  { key: "used_by", title: "Used by" },
];

export async function runTokenList(agent: AgentClient, format: string, terminal: Terminal): Promise<void> {
  const tokens = await agent.call("listTokens");
  const rows = tokens.map((token) => ({ ...token, used_by: token.used_by.join(",") }));
  const pretty = () => (rows.length === 0 ? "no join tokens" : prettyTable("", { columns, rows }, (_, text) => text));
  terminal.print(formatted(parseFormat(format), tokens, [columns.map(({ key }) => key), rows], pretty));
}

export async function runTokenRevoke(agent: AgentClient, idOrToken: string, terminal: Terminal): Promise<void> {
  const token = parseJoinToken(idOrToken);
  const id = token === null ? idOrToken : joinTokenId(sha256(token.secret));
  await agent.call("revokeToken", { id });
  terminal.print(`join token ${id} is revoked`);
}
