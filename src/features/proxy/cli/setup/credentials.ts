/** Registers a proxy's key and its lookup role. */

import { randomBytes } from "node:crypto";
import type { AgentClient } from "../../../../cli/client/agent-client.js";
import { CliError, describeError } from "../../../../cli/errors.js";
import { withConnection } from "../../../../postgres/client/connection.js";
import { formatConninfo } from "../../../../postgres/client/conninfo.js";
import { LoginError } from "../../../../postgres/client/login-error.js";
import { scramVerifier } from "../../../../postgres/client/scram.js";
import { poolerKeyDigest } from "../../http/routes.js";
import { poolerKeyId, poolerRoleName } from "../../state/keys.js";
import type { ServerAddress } from "../../state/route.js";
import { ordinaryRoles } from "../../state/rules.js";
import type { ClusterTrust } from "../../state/trust.js";
import { lookupPassword } from "../directory/files.js";

export interface CredentialRequest {
  readonly directory: string;
  /** An empty list means `ordinaryRoles`. */
  readonly users: readonly string[];
  readonly primary: ServerAddress;
  /** The key that the directory already has. */
  readonly key: string | undefined;
  readonly serverCa: string | undefined;
}

export interface Credentials {
  readonly key: string;
  /** The lookup role's. */
  readonly password: string;
  /** Absent if the cluster cannot offer it. */
  readonly trust?: ClusterTrust | undefined;
}

/** Each login may be written to the server's log. */
const maxTrialLogins = 5;

/** What the cluster knows of a key. */
export function namesOfKey(key: string): { readonly digest: string; readonly id: string; readonly role: string } {
  const digest = poolerKeyDigest(key);
  return { digest, id: poolerKeyId(digest), role: poolerRoleName(digest) };
}

/** The list of roles for --user, or all ordinary roles. @throws CliError */
export function servedRoles(named: readonly string[]): string[] {
  if (named.includes(ordinaryRoles))
    throw new CliError("bad-usage", `"${ordinaryRoles}" is not a role`, "To serve all ordinary roles, name none.");
  return named.length === 0 ? [ordinaryRoles] : [...named];
}

/** @throws CliError */
export async function obtainCredentials(
  agent: AgentClient,
  request: CredentialRequest,
): Promise<Credentials & { readonly warnings: readonly string[] }> {
  const users = servedRoles(request.users);
  const isNew = request.key === undefined;
  const key = request.key ?? randomBytes(32).toString("hex");
  const { digest, role } = namesOfKey(key);
  const saved = lookupPassword(request.directory, role);
  const password = saved ?? randomBytes(32).toString("hex");
  const admission = await agent
    .call("admitPooler", { digest, users, verifier: scramVerifier(password), isNew })
    .catch((error: unknown) => {
      if (isNew || !(error instanceof CliError) || error.code !== "revoked-key") throw error;
    });
  if (admission === undefined) return obtainCredentials(agent, { ...request, key: undefined });
  const failure = admission.hasManagedRules ? await generateRules(agent) : null;
  // A new cluster has no rule for any application yet, so a refusal would say nothing.
  const isNewCluster =
    isNew && users.includes(ordinaryRoles) && admission.databases.every((name) => /^(postgres|template1)$/.test(name));
  const refusal = isNewCluster ? null : await tryLookupLogin(request, role, password, admission.databases);
  // A directory with copies of the passwords has working clients, which a lookup role that cannot log in would lock out.
  if (refusal !== null && !isNew && saved === null)
    throw new CliError(
      "bad-pooler",
      "the proxy cannot use its lookup role yet",
      `${refusal}\nThen repeat this command.`,
    );
  const warnings = [
    ...[failure, refusal].filter((problem) => problem !== null),
    ...admission.superusers.map((name) => `role "${name}" is a superuser, and this proxy can read its SCRAM secret`),
  ];
  return { key, password, trust: admission.trust, warnings };
}

/** Registers a new key, for poolers on other hosts. Returns `Admission.trust`. */
export async function register(
  member: AgentClient,
  { key, users, password }: { readonly key: string; readonly users: string[]; readonly password: string },
): Promise<ClusterTrust | undefined> {
  const args = { digest: poolerKeyDigest(key), users, verifier: scramVerifier(password), isNew: true };
  const { hasManagedRules, trust } = await member.call("admitPooler", args);
  if (hasManagedRules) await member.call("configChange", { patch: {} });
  return trust;
}

/** Returns why the cluster configuration could not be given the rules for the lookup role, or null. */
function generateRules(agent: AgentClient): Promise<string | null> {
  return agent.call("configChange", { patch: {} }).then(
    () => null,
    (error) => `could not admit the lookup role in the cluster configuration: ${describeError(error)}`,
  );
}

/** Returns why the role cannot log in from this host, or null. pg_hba.conf may admit it to only some of the databases. */
async function tryLookupLogin(
  { primary, serverCa }: CredentialRequest,
  user: string,
  password: string,
  databases: readonly string[],
): Promise<string | null> {
  const tls = serverCa === undefined ? { sslmode: "prefer" } : { sslmode: "verify-full", sslrootcert: serverCa };
  let refusal: string | null = null;
  for (const dbname of databases.slice(0, maxTrialLogins)) {
    const error = await logIn(primary, { user, password, dbname, ...tls });
    if (error === null || error.reason === "not-installed") return null;
    if (error.reason !== "hba") return `Role "${user}" could not log in from this host: ${describeError(error)}`;
    refusal = `pg_hba.conf must admit the pooler's lookup role too. For a pooler on this host, run:
  pg_replica config allow ${error.clientAddress ?? "ADDRESS"} --user ${user}${serverCa === undefined ? "" : " --ssl"}`;
  }
  return refusal;
}

/** Returns null if the login succeeds. */
export function logIn({ host, port }: ServerAddress, login: Record<string, string>): Promise<LoginError | null> {
  const conninfo = formatConninfo(new Map(Object.entries({ host, port: String(port), ...login })));
  return withConnection(conninfo, {}, async () => null).catch((error: unknown) =>
    error instanceof LoginError ? error : Promise.reject(error),
  );
}
