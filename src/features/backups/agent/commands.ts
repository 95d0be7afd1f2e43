/** The commands behind `pg_replica backup`. */
import * as v from "valibot";
import type { Network } from "../../../agent/environment.js";
import { CommandError, hintOf } from "../../../agent/errors.js";
import { command } from "../../../agent/requests/command.js";
import { accepted, type CommandContext, namedMember, requester } from "../../../agent/requests/context.js";
import { noArgs, nodeArg, noResult, onlyNode, operationId, outline, userArg } from "../../../agent/requests/schemas.js";
import type { LongPoll } from "../../../agent/runtime/long-poll.js";
import { describeError } from "../../../control/errors.js";
import { canceledBy, jobKinds } from "../state/record.js";
import { type RepositorySettings, requireValidSettings } from "../state/repository.js";
import type { ArchiveSettings, BackupAccess, BackupQueries, Listing, Survey } from "./access.js";

export interface BackupCommandNode {
  readonly backupAccess: BackupAccess | undefined;
  readonly network: Pick<Network, "isAuthenticated">;
  readonly requests: LongPoll<{ readonly value: unknown }>;
}

const line = v.pipe(v.string(), v.regex(/^\P{Cc}{1,1000}$/u));
const settings = v.object({ location: line, stanza: v.string(), options: v.record(v.string(), v.string()) });
/** See `askWithTicket`. */
const ticket = line;
const listing = v.object({ backups: v.array(v.object({})), recoverable: v.array(v.object({})) });

export const inspectArchiving = command({
  args: v.object({ node: nodeArg, ticket }),
  result: outline<ArchiveSettings>(v.object({})),
  permission: "operate",
  runsOn: "namedNode",
  run: (_context, args, node: BackupCommandNode) => askWithTicket(node, args.ticket, (queries) => queries.inspect()),
});

/** pgBackRest's options can name programs, so they need the same authority as the cluster configuration. */
export const probeRepository = command({
  args: v.object({
    node: nodeArg,
    settings,
    creates: v.boolean(),
    expects: v.nullable(line),
    writes: line,
    owner: v.optional(line),
    ticket,
  }),
  result: noResult,
  permission: "admin",
  runsOn: "namedNode",
  async run(_context, probe, node: BackupCommandNode) {
    requireAuthenticated(node);
    requireValid(probe.settings);
    await askWithTicket(node, probe.ticket, (queries) => queries.probe(probe));
    return null;
  },
});

export const surveyRepository = command({
  args: v.object({ node: nodeArg, settings, ticket }),
  result: outline<Survey>(listing),
  permission: "admin",
  runsOn: "namedNode",
  run(_context, args, node: BackupCommandNode) {
    requireAuthenticated(node);
    requireValid(args.settings);
    return askWithTicket(node, args.ticket, (queries) => queries.survey(args.settings));
  },
});

export const setRepository = command({
  args: v.object({ settings: v.nullable(settings) }),
  result: noResult,
  permission: "admin",
  runsOn: "receiver",
  async run(context, { settings: repository }, node: BackupCommandNode) {
    requireAuthenticated(node);
    if (repository !== null) requireValid(repository);
    accepted(context, await context.submit({ type: "setRepository", repository }));
    await context.confirmState?.();
    return null;
  },
});

/** For a node that joins from the repository. */
export const getRepository = command({
  args: noArgs,
  result: settings,
  permission: "admin",
  runsOn: "receiver",
  run: requireRepository,
});

/** The caller chooses the ID, which follows that of the last job. A backup runs on the primary, and a verification on `on`. */
export const startBackup = command({
  args: v.object({
    id: operationId,
    kind: v.picklist(jobKinds),
    on: nodeArg,
    directory: v.optional(v.pipe(line, v.startsWith("/"))),
  }),
  result: noResult,
  permission: "operate",
  runsOn: "receiver",
  async run(context, { id, kind, on, directory }) {
    requireRepository(context);
    const member = kind === "verify" ? namedMember(context, on) : null;
    if (member?.kind === "witness") throw new CommandError("witness", `${member.name} is a witness: it has no server`);
    if (member !== null && !context.isAlive(member.id))
      throw new CommandError("unreachable", `node "${member.name}" is unreachable`);
    if (member === null && context.state().standby !== undefined)
      throw new CommandError("standby-cluster", "a standby cluster takes no backups", "Back up its upstream.");
    const job = { id, kind, node: member?.id ?? null, ...(directory !== undefined && { directory }) };
    accepted(context, await context.submit({ type: "startBackupJob", job }));
    return null;
  },
});

export const cancelBackup = command({
  args: v.object({ id: operationId, user: userArg }),
  result: noResult,
  permission: "operate",
  runsOn: "receiver",
  async run(context, { id, user }) {
    const message = canceledBy + requester(context, user);
    accepted(context, await context.submit({ type: "failBackupJob", id, message, isCanceled: true }));
    return null;
  },
});

/** This starts programs and reads the repository, which is more than "read" allows. */
export const listBackups = command({
  args: v.object({ node: nodeArg, ticket }),
  result: outline<Listing>(listing),
  permission: "operate",
  runsOn: "namedNode",
  run(context, args, node: BackupCommandNode) {
    requireRepository(context);
    return askWithTicket(node, args.ticket, (queries) => queries.list());
  },
});

export const archiveNow = command({
  args: onlyNode,
  result: noResult,
  permission: "operate",
  runsOn: "namedNode",
  async run(context, _args, node: BackupCommandNode) {
    requireRepository(context);
    await ask(node, (queries) => queries.archiveNow());
    return null;
  },
});

function requireRepository({ state }: CommandContext): RepositorySettings {
  const repository = state().backups?.repository;
  if (repository) return repository;
  throw new CommandError("no-repository", "backups are not set up", 'Run "pg_replica backup setup".');
}

function requireAuthenticated({ network }: BackupCommandNode): void {
  if (network.isAuthenticated()) return;
  const hint = "Set pg_replica.secret_file on every node first.";
  throw new CommandError("not-authenticated", "backups require a cluster secret or certificates", hint);
}

function requireValid(given: RepositorySettings): void {
  try {
    requireValidSettings(given);
  } catch (error) {
    throw new CommandError("bad-request", describeError(error), "", "22023");
  }
}

/** A request is answered with "in-progress" while its work goes on, and the caller then repeats it with the same ticket. */
async function askWithTicket<T>(
  node: BackupCommandNode,
  key: string,
  query: (queries: BackupQueries) => Promise<T>,
): Promise<T> {
  const answer = await node.requests.ask(key, async () => ({ value: await ask(node, query) }));
  if (answer === undefined) throw new CommandError("in-progress", "the repository is still being read");
  return answer.value as T;
}

async function ask<T>({ backupAccess }: BackupCommandNode, query: (queries: BackupQueries) => Promise<T>): Promise<T> {
  if (backupAccess?.queries === undefined) throw new CommandError("no-server", "this node has no running server");
  try {
    return await query(backupAccess.queries);
  } catch (error) {
    throw new CommandError("backup-failed", describeError(error), hintOf(error));
  }
}
