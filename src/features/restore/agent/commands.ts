/** The commands with which a restore is planned. Each answers at once or within seconds, and the caller repeats it. */

import * as v from "valibot";
import type { NodeContext } from "../../../agent/context.js";
import { CommandError } from "../../../agent/errors.js";
import { command } from "../../../agent/requests/command.js";
import { nodeArg, onlyNode, outline } from "../../../agent/requests/schemas.js";
import type { LongPoll } from "../../../agent/runtime/long-poll.js";
import { failureOf } from "../../../agent/steps/step.js";
import { describeError } from "../../../control/errors.js";
import type { Failure } from "../../../control/state/operations/record.js";
import { parseConninfo } from "../../../postgres/client/conninfo.js";
import type { LocalServer } from "../../../postgres/types.js";
import type { RestorePlan } from "../../backups/state/plan.js";
import { targetSchema } from "../../backups/state/target.js";
import { poolerRoleName } from "../../proxy/state/keys.js";
import type { OwnRole, PlanRestore } from "../tasks/types.js";

type Planned = { readonly plan: RestorePlan } | { readonly failure: Failure };

export interface WithSearch {
  readonly plan: PlanRestore | undefined;
  /** The node's latest search of the repository. */
  readonly search: LongPoll<Planned>;
}

/** Returns null while the search goes on. The caller chooses `id`. */
export const planRestore = command({
  args: v.object({
    node: nodeArg,
    id: v.string(),
    target: targetSchema,
    timeline: v.optional(v.pipe(v.number(), v.safeInteger(), v.minValue(1))),
    backup: v.optional(v.string()),
    overwrites: v.optional(v.boolean()),
    allowOtherArchitecture: v.optional(v.boolean()),
  }),
  result: outline<Planned | null>(v.nullable(v.object({}))),
  permission: "admin",
  runsOn: "namedNode",
  async run({ state }, { id, node: _, ...wish }, { plan, search }: WithSearch) {
    if (plan === undefined) throw new CommandError("witness", "a witness has no database", "Name another node.");
    const { clusterId, promotions } = state();
    const presentTimeline = promotions.findLast(({ hasOpened }) => hasOpened)?.timeline ?? undefined;
    const request = { ...wish, clusterId, presentTimeline };
    const start = (signal: AbortSignal) =>
      plan(request, signal).then(
        (found) => ({ plan: found }),
        (error: unknown) => ({ failure: failureOf(error) }),
      );
    return (await search.ask(id, start)) ?? null;
  },
});

export interface WithServer extends Pick<NodeContext, "config"> {
  readonly server: Pick<LocalServer, "inspect">;
}

const queueSql = `SELECT count(*)::int AS files FROM pg_ls_archive_statusdir()
  WHERE name LIKE '%.ready' AND left(name, 24) <= $1 COLLATE "C"`;

/**
 * Without `segment`, makes the present moment recoverable on the primary: recovery recognizes a time only by a later
 * commit. Returns the last segment that this needs, and how many files up to it are not archived yet.
 */
export const archiveWal = command({
  args: v.object({ node: nodeArg, segment: v.optional(v.pipe(v.string(), v.regex(/^[0-9A-F]{24}$/))) }),
  result: v.object({ segment: v.string(), files: v.number() }),
  permission: "admin",
  runsOn: "namedNode",
  run: (_context, { segment: given }, { server }: WithServer) =>
    withServer(async () => {
      if (given === undefined) await server.inspect("SELECT pg_current_xact_id()::text");
      const switchWal = () => server.inspect<{ name: string }>("SELECT pg_walfile_name(pg_switch_wal()) AS name");
      const segment = given ?? (await switchWal())[0]?.name ?? "";
      return { segment, files: (await server.inspect<{ files: number }>(queueSql, [segment]))[0]?.files ?? 0 };
    }),
});

const rolesSql = `SELECT rolname AS name, rolpassword AS secret, coalesce(rolvaliduntil, 'infinity')::text AS "validUntil",
  (SELECT substr(s, strpos(s, '=') + 1) FROM pg_roles r, unnest(r.rolconfig) s
    WHERE r.oid = a.oid AND starts_with(s, 'pg_replica.pooler_roles=')) AS "poolerRoles"
  FROM pg_authid a WHERE (oid = 10 OR rolname = ANY ($1::name[])) AND rolpassword IS NOT NULL`;

/** The roles whose passwords the nodes and poolers have in their files. These include the bootstrap superuser. */
export const ownRoles = command({
  args: onlyNode,
  result: outline<OwnRole[]>(v.array(v.object({ name: v.string() }))),
  permission: "admin",
  runsOn: "namedNode",
  run(context, _args, { server, config }: WithServer) {
    const { members, poolerKeys = [], clusterId, credentials } = context.state();
    const { name, replayDelayMs } = context.view().self;
    if (credentials?.rotatedRoles && (replayDelayMs || credentials.leftOut.includes(name)))
      throw new CommandError("not-ready", "this server may have the passwords from before a rotation");
    const users = [config().advertiseDsn, ...members.map(({ dsn }) => dsn)].map((dsn) =>
      parseConninfo(dsn).get("user"),
    );
    const names = [...users.filter((user) => user !== undefined), ...poolerKeys.map(poolerRoleName)];
    return withServer(async () => {
      const roles = await server.inspect<Omit<OwnRole, "clusterId">>(rolesSql, [names]);
      return roles.map((role) => ({ ...role, clusterId }));
    });
  },
});

function withServer<T>(work: () => Promise<T>): Promise<T> {
  return work().catch((error: unknown) => {
    throw new CommandError("no-server", describeError(error), "See that node's log.");
  });
}
