/** Registers and revokes poolers, and answers their polls. */

import * as v from "valibot";
import { CommandError } from "../../../agent/errors.js";
import { command } from "../../../agent/requests/command.js";
import { accepted, type CommandContext, requireCaughtUp } from "../../../agent/requests/context.js";
import { checkedByHandler, flag, noArgs, outline } from "../../../agent/requests/schemas.js";
import { abbreviate } from "../../../control/config/diff.js";
import { describeError } from "../../../control/errors.js";
import { currentHolder, memberById } from "../../../control/state/queries.js";
import type { LocalServer } from "../../../postgres/types.js";
import type { PoolerRoles } from "../adapters/roles.js";
import { poolerKeyId, poolerRoleName } from "../state/keys.js";
import type { Route } from "../state/route.js";
import { ordinaryRoles, type PoolerLookup } from "../state/rules.js";
import type { ClusterTrust } from "../state/trust.js";
import { type PoolerPoll, pollSchema } from "./report.js";
import type { TrustOffer } from "./trust-offer.js";

export interface Admission {
  /** The databases that the pooler's users may connect to. */
  readonly databases: readonly string[];
  /** The pooler's users that are superusers. */
  readonly superusers: readonly string[];
  /** True if the cluster configuration has rules of its own. Any change of it generates those for the lookup role. */
  readonly hasManagedRules: boolean;
  /** Absent if the members do not use TLS. */
  readonly trust?: ClusterTrust | undefined;
}

export interface NodeWithServer {
  readonly server: Pick<LocalServer, "inspect"> & { readonly poolerRoles?: PoolerRoles };
}

const admitArgs = v.object({
  digest: v.pipe(v.string(), v.regex(/^[0-9a-f]{64}$/)),
  users: v.array(v.pipe(v.unknown(), v.transform(String))),
  verifier: v.pipe(v.string(), v.regex(/^SCRAM-SHA-256\$[\w+/=:$]+$/)),
  isNew: flag,
  isForwarded: flag,
});

function invalidArgument(path: string): CommandError {
  const needed = path === "verifier" ? "a SCRAM secret for its lookup role" : "a key digest and a list of roles";
  return badPooler(`a proxy needs ${needed}`, 'Use "pg_replica proxy setup".');
}

export const pooler = command({
  args: pollSchema,
  result: outline<Route>(v.object({ revision: v.string(), status: v.string() })),
  permission: "poolerKey",
  isLongPoll: true,
  runsOn: "receiver",
  run: (_context, args, node: { readonly poolers: { poll(args: PoolerPoll): Promise<Route> } }) =>
    node.poolers.poll(args),
});

/** The receiver passes the command on to the primary. */
export const admitPooler = command({
  args: admitArgs,
  invalidArgument,
  result: outline<Admission>(v.object({ databases: v.array(v.string()), superusers: v.array(v.string()) })),
  permission: "admin",
  runsOn: "receiver",
  run: admit,
});

export const revokePooler = command({
  args: v.object({ id: checkedByHandler<string>() }),
  result: v.string(),
  permission: "admin",
  runsOn: "receiver",
  async run(context, { id }, { poolers }: { readonly poolers: { byKey(): Record<string, string[]> } }) {
    const { poolerKeys = [] } = context.state();
    const digest = poolerKeys.find((known) => poolerKeyId(known) === id);
    if (digest === undefined) {
      const message = id ? `proxy key "${String(id)}" does not exist` : "no proxy key was named";
      throw badPooler(message, `Registered keys: ${describeKeys(poolers.byKey())}.`);
    }
    accepted(context, await context.submit({ type: "poolerKey", digest, valid: false }));
    return `proxy key ${id} revoked`;
  },
});

function describeKeys(byKey: Readonly<Record<string, readonly string[]>>): string {
  const describe = (users: readonly string[]) =>
    users.length === 0 ? "no proxy is connected" : `used by ${abbreviate(users)}`;
  return (
    Object.entries(byKey)
      .map(([id, users]) => `${id} (${describe(users)})`)
      .join(", ") || "none"
  );
}

/** An agent of 0.9.0 asks every member this before it admits a proxy. */
export const hasPoolerLookup = command({
  args: noArgs,
  result: v.boolean(),
  permission: "read",
  runsOn: "receiver",
  run: async () => true,
});

export const poolerLookups = command({
  args: noArgs,
  result: outline<PoolerLookup[]>(v.array(v.object({ role: v.string(), entries: v.array(v.string()) }))),
  permission: "read",
  runsOn: "receiver",
  run: readLookups,
});

/**
 * Registers the key with that `digest`, and lets its lookup role, whose own secret is `verifier`, read the secrets of `users`.
 * An empty list means `ordinaryRoles`. Unless the key `isNew`, it must still be registered: a revoked key stays revoked.
 */
async function admit(
  context: CommandContext,
  args: v.InferOutput<typeof admitArgs>,
  { server, offer }: NodeWithServer & { readonly offer: TrustOffer },
): Promise<Admission> {
  const { digest, verifier, isNew, isForwarded } = args;
  const users = args.users.length === 0 ? [ordinaryRoles] : args.users;
  requireCaughtUp(context);
  const state = context.state();
  if (isNew !== true && !state.poolerKeys?.includes(digest)) throw revokedKey(digest);
  const holder = memberById(state, currentHolder(state) ?? 0);
  if (holder !== undefined && holder.id !== context.selfId && isForwarded !== true) {
    return (await context.askMember(holder, "admitPooler", { ...args, users, isForwarded: true })) as Admission;
  }
  if (!context.view().self.writable || server.poolerRoles === undefined) {
    throw new CommandError("no-primary", "there is no healthy primary", "See pg_replica list.");
  }
  const roles = await readRoles(
    server,
    users.filter((user) => user !== ordinaryRoles),
  );
  if (!context.state().poolerKeys?.includes(digest))
    accepted(context, await context.submit({ type: "poolerKey", digest, valid: true }));
  const name = poolerRoleName(digest);
  const databases = await server.poolerRoles.admit({ name, clusterId: state.clusterId, verifier, users });
  const document = context.state().config?.document ?? {};
  return {
    databases,
    hasManagedRules: [document.postgresql, ...Object.values(document.nodes ?? {})].some((part) => part?.pg_hba),
    superusers: roles.flatMap((role) => (role.isSuperuser ? role.name : [])),
    ...(offer.trust && { trust: offer.trust }),
  };
}

/** The lookup roles of the registered keys, as the local server has them. */
async function readLookups({ inspect, state }: CommandContext): Promise<PoolerLookup[]> {
  const rows = (await inspect(
    `WITH RECURSIVE served (role, member, named) AS (
       SELECT l.rolname, u.oid, true
         FROM pg_roles l, unnest(l.rolconfig) setting, regexp_matches(setting, '"((?:[^"]|"")*)"', 'g') quoted
              LEFT JOIN pg_roles u ON u.rolname::text = replace(quoted[1], '""', '"')
        WHERE starts_with(setting, 'pg_replica.pooler_roles=') AND (u.oid IS NOT NULL OR quoted[1] = '${ordinaryRoles}')
       UNION SELECT role, m.roleid, false FROM served s JOIN pg_auth_members m ON m.member = s.member)
     SELECT role::text, coalesce(pg_get_userbyid(member)::text, '${ordinaryRoles}') AS name, named FROM served`,
  ).catch((error: unknown) => {
    throw new CommandError("no-server", `could not read the proxies' lookup roles: ${describeError(error)}`);
  })) as ReadonlyArray<{ readonly role: string; readonly name: string; readonly named: boolean }>;
  return (state().poolerKeys ?? []).map(poolerRoleName).map((role) => ({
    role,
    entries: rows.flatMap((row) => (row.role === role ? [`+${row.name}`, ...(row.named ? [row.name] : [])] : [])),
  }));
}

async function readRoles(server: Pick<LocalServer, "inspect">, users: readonly string[]) {
  const roles = await server.inspect<{ name: string; secret: string; isSuperuser: boolean }>(
    `SELECT a.rolname AS name, coalesce(a.rolpassword, '') AS secret, a.rolsuper AS "isSuperuser"
       FROM pg_catalog.pg_authid a WHERE a.rolcanlogin AND a.rolname::text = ANY ($1::text[]) ORDER BY 1`,
    [users],
  );
  for (const user of users) {
    const role = roles.find(({ name }) => name === user);
    if (role === undefined) throw badPooler(`login role "${user}" does not exist`, "Create the role first.");
    if (!role.secret.startsWith("SCRAM-SHA-256$")) {
      const hint = "Set password_encryption to scram-sha-256, and then set the role's password.";
      throw badPooler(`role "${user}" has no SCRAM password`, hint);
    }
  }
  return roles;
}

export function revokedKey(digest: string): CommandError {
  return new CommandError(
    "revoked-key",
    `proxy key ${poolerKeyId(digest)} is not registered`,
    'Run "pg_replica proxy setup" again.',
  );
}

function badPooler(message: string, hint: string): CommandError {
  return new CommandError("bad-pooler", message, hint, "22023");
}
