/** `proxy token`: a pooler's two credentials, for a host that must not have the cluster secret. */

import { randomBytes } from "node:crypto";
import * as v from "valibot";
import { type AgentClient, readView } from "../../../../cli/client/agent-client.js";
import { CliError, describeError } from "../../../../cli/errors.js";
import type { Terminal } from "../../../../cli/output/terminal.js";
import { nodesUseTls } from "../../../../cli/routing/tls.js";
import { readBytes, readStream } from "../../../../storage/limited-read.js";
import { parseJson, trustSchema } from "../directory/files.js";
import { loginSchema, type ProxyOptions } from "../directory/settings.js";
import { namesOfKey, register, servedRoles } from "./credentials.js";
import { readCertificate, readCluster } from "./generate.js";
import { whenPlainEnds } from "./plain-channel.js";

const prefix = "pgrproxy1.";
const secret = v.pipe(v.string(), v.regex(/^[0-9a-f]{64}$/));
const tokenSchema = v.object({
  key: secret,
  password: secret,
  agents: v.pipe(v.array(v.pipe(v.string(), v.url())), v.nonEmpty()),
  ca: v.optional(v.string()),
  login: v.optional(loginSchema),
  /** Absent if the cluster had no TLS. */
  trust: v.optional(trustSchema),
});
export type ProxyToken = v.InferOutput<typeof tokenSchema>;

export interface TokenOptions {
  readonly user?: readonly string[];
  readonly dbname: string;
  readonly cacert?: string;
}

export async function runProxyToken(
  agent: AgentClient,
  { user = [], dbname, cacert }: TokenOptions,
  terminal: Terminal,
): Promise<void> {
  const ca = readCertificate(cacert, "--cacert");
  const { agents } = await readCluster(agent);
  const sslmode = nodesUseTls(await readView(agent)) ? "require" : undefined;
  const login = { user: user.length === 1 ? user[0] : undefined, dbname, sslmode };
  const [key, password] = [randomBytes(32).toString("hex"), randomBytes(32).toString("hex")];
  const trust = await register(agent, { key, password, users: servedRoles(user) });
  const token: ProxyToken = { key, password, agents, ca, login, trust };
  terminal.print(prefix + Buffer.from(JSON.stringify(token)).toString("base64url"));
  terminal.note(
    'On each application\'s host, install pg-replica-proxy, and give this token to "pg_replica proxy setup --token-file -".',
  );
  terminal.note(`Keep it secret. It is valid until "pg_replica proxy revoke ${namesOfKey(key).id}".`);
  if (trust === undefined && ca === undefined && agents.some((url) => url.startsWith("http:")))
    terminal.note(`warning: proxies with this token cannot verify the nodes at first. ${whenPlainEnds}`);
}

/** @throws CliError */
export function parseProxyToken(text: string): ProxyToken {
  const body = text.trim().startsWith(prefix) ? text.trim().slice(prefix.length) : "";
  const parsed = parseJson(tokenSchema, Buffer.from(body, "base64url").toString());
  if (parsed !== null) return parsed;
  const hint = `Copy the whole output of "pg_replica proxy token", which begins with "${prefix}".`;
  throw new CliError("bad-token", "the proxy token is incomplete or mistyped", hint);
}

/** @param file "-" for standard input @throws CliError */
export async function readToken(file: string, terminal: Terminal): Promise<ProxyToken> {
  if (file === "-" && terminal.interactive) return parseProxyToken(await terminal.ask("Proxy token: "));
  const bytes = await (file === "-" ? readStream(process.stdin, "standard input") : readBytes(file)).catch(
    (error: unknown) => {
      throw new CliError("unreadable", `could not read "${file}": ${describeError(error)}`, "Check --token-file.");
    },
  );
  return parseProxyToken(String(bytes));
}

/** @throws CliError */
export function refuseRoles({ user, allUsers }: ProxyOptions): void {
  if (!user && !allUsers) return;
  throw new CliError(
    "bad-usage",
    "the token decides which roles are pooled",
    'Give --user to "pg_replica proxy token".',
  );
}

/**
 * A token names its cluster's nodes, and the controller keeps its own list current. One common address is not
 * enough, because a lost node's address may have passed to another cluster.
 */
export function isSameCluster(token: Pick<ProxyToken, "key" | "agents">, saved: typeof token): boolean {
  const [given, known] = [nodesOf(token), nodesOf(saved)];
  const common = given.filter((node) => known.includes(node));
  return token.key === saved.key || 2 * common.length > Math.min(given.length, known.length);
}

export function nodesOf({ agents }: Pick<ProxyToken, "agents">): string[] {
  return agents.map((agent) => new URL(agent).host);
}
