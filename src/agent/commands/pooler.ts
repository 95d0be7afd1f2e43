/** Registers and revokes poolers. */
import { poolerKeyId } from "../../control/pooler-keys.js";
import type { LocalServer } from "../../postgres/types.js";
import { CommandError } from "../errors.js";
import { type Args, accepted, type CommandContext } from "./context.js";

export type RoleSecret = { readonly name: string; readonly secret: string };

/** Registers the key with that `digest`, and returns the SCRAM secrets of `users`. */
export async function configurePooler(
  context: CommandContext,
  server: Pick<LocalServer, "inspect">,
  { digest, users }: Args,
): Promise<RoleSecret[]> {
  if (typeof digest !== "string" || !/^[0-9a-f]{64}$/.test(digest) || !Array.isArray(users)) {
    throw badPooler("a pooler needs a key digest and a list of roles", "Use pg_replica pgbouncer.");
  }
  const roles = await server.inspect<RoleSecret>(
    `SELECT a.rolname AS name, coalesce(a.rolpassword, '') AS secret FROM pg_catalog.pg_authid a
      WHERE a.rolcanlogin AND a.rolname::text = ANY ($1::text[]) ORDER BY 1`,
    [users.map(String)],
  );
  for (const user of users) {
    const role = roles.find(({ name }) => name === user);
    if (role === undefined) throw badPooler(`login role "${user}" does not exist`, "Create the role first.");
    if (!role.secret.startsWith("SCRAM-SHA-256$")) {
      const hint = "Set password_encryption to scram-sha-256, and then set the role's password.";
      throw badPooler(`role "${user}" has no SCRAM password`, hint);
    }
  }
  if (!context.state().poolerKeys?.includes(digest)) {
    accepted(context, await context.submit({ type: "poolerKey", digest, valid: true }));
  }
  return roles;
}

export async function revokePooler(context: CommandContext, { id }: Args): Promise<string> {
  const { poolerKeys = [] } = context.state();
  const digest = poolerKeys.find((known) => poolerKeyId(known) === id);
  if (digest === undefined) {
    const known = poolerKeys.map(poolerKeyId).join(", ") || "none";
    throw badPooler(`pooler key "${String(id)}" does not exist`, `Registered keys: ${known}.`);
  }
  accepted(context, await context.submit({ type: "poolerKey", digest, valid: false }));
  return `pooler key ${id} revoked`;
}

function badPooler(message: string, hint: string): CommandError {
  return new CommandError("bad-pooler", message, hint, "22023");
}
