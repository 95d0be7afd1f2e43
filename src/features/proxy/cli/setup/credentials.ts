/** Registers a pooler's key, and decides how the pooler learns its clients' passwords. */

import { randomBytes } from "node:crypto";
import type { AgentClient } from "../../../../cli/client/agent-client.js";
import { CliError, describeError } from "../../../../cli/errors.js";
import { withConnection } from "../../../../postgres/client/connection.js";
import { formatConninfo } from "../../../../postgres/client/conninfo.js";
import { LoginError } from "../../../../postgres/client/login-error.js";
import { scramVerifier } from "../../../../postgres/client/scram.js";
import { readFileIfThere } from "../../../../storage/durable-file.js";
import type { Admission } from "../../agent/commands.js";
import { poolerKeyDigest } from "../../http/routes.js";
import { poolerKeyId, poolerRoleName } from "../../state/keys.js";
import type { ServerAddress } from "../../state/route.js";
import { ordinaryRoles } from "../../state/rules.js";
import type { ClusterTrust } from "../../state/trust.js";
import { copiesSecrets, lookupPassword, poolerPaths, userList } from "../directory/files.js";
import { pgbouncerPid } from "../processes/pgbouncer.js";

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
  /** Null if the pooler has to work with copies of the secrets for now. */
  readonly lookupRole: string | null;
  readonly userList: string;
  readonly warnings: readonly string[];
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

/** The list of roles for --user and --all-users. @throws CliError */
export function servedRoles(named: readonly string[], allUsers = false): string[] {
  if (named.includes(ordinaryRoles))
    throw new CliError(
      "bad-usage",
      `"${ordinaryRoles}" is not a role`,
      "To serve all ordinary roles, use --all-users.",
    );
  if (named.length === 0 && !allUsers)
    throw new CliError("bad-usage", "the pooler has no roles to serve", "Use --user or --all-users.");
  return allUsers ? [...named, ordinaryRoles] : [...named];
}

export async function obtainCredentials(agent: AgentClient, request: CredentialRequest): Promise<Credentials> {
  const users = request.users.length === 0 ? [ordinaryRoles] : request.users;
  const canCopy = !users.includes(ordinaryRoles);
  const config = readFileIfThere(poolerPaths(request.directory).config);
  const hasCopies = config !== null && copiesSecrets(config);
  if (hasCopies && !canCopy) {
    const message = "a pooler with copies of the passwords cannot serve all roles";
    throw new CliError("bad-usage", message, "Name its roles with --user, or use a new directory.");
  }
  const key = request.key ?? randomBytes(32).toString("hex");
  const { digest, role } = namesOfKey(key);
  const password = lookupPassword(request.directory, role) ?? randomBytes(32).toString("hex");
  const withCopies = async (why: string): Promise<Credentials> => ({
    key,
    lookupRole: null,
    userList: userList(await agent.call("configurePooler", { digest, users: [...users] })),
    warnings: [`this pooler uses copies of the passwords, and ignores later changes to the roles. ${why}`],
  });

  let admission: Admission;
  try {
    const args = { digest, users: [...users], verifier: scramVerifier(password), isNew: request.key === undefined };
    admission = await agent.call("admitPooler", args);
  } catch (error) {
    const code = error instanceof CliError ? error.code : "";
    if (code === "revoked-key" && request.key !== undefined)
      return obtainCredentials(agent, { ...request, key: undefined });
    if ((code !== "old-member" && code !== "unknown-command") || (config !== null && !hasCopies) || !canCopy)
      throw error;
    return withCopies("Upgrade and restart every node, and then run this command again.");
  }
  const failure = admission.hasManagedRules ? await generateRules(agent) : null;
  // A new cluster has no rule for any application yet, so a refusal would say nothing.
  const isNewCluster = !canCopy && admission.databases.every((name) => ["postgres", "template1"].includes(name));
  const refusal = isNewCluster ? null : await tryLookupLogin(request, role, password, admission.databases);
  // If no rule names the users yet, "config allow" will admit the lookup role with them.
  const isLeftOut = canCopy && config === null && (admission.hasOtherRules || failure !== null);
  if ((hasCopies || isLeftOut) && refusal !== null)
    return withCopies(`${refusal}\nThen stop the pooler, and run this command again.`);
  // PgBouncer never runs auth_query for a role that was once in its auth_file, even after a reload has removed it.
  if (hasCopies && pgbouncerPid(request.directory) > 0)
    return withCopies("Stop the pooler, run this command again, and start it.");
  const warnings = [
    ...[failure, refusal].filter((problem) => problem !== null),
    ...admission.superusers.map((name) => `role "${name}" is a superuser, and this pooler can read its SCRAM secret`),
  ];
  return { ...lookupCredentials({ key, password, trust: admission.trust }), warnings };
}

export function lookupCredentials({
  key,
  password,
  trust,
}: Pick<Credentials, "key" | "trust"> & { readonly password: string }): Credentials {
  const lookupRole = namesOfKey(key).role;
  return { key, lookupRole, userList: userList([{ name: lookupRole, secret: password }]), warnings: [], trust };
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
