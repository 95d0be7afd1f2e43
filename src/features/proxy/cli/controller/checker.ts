/** The controller's part of the check "pooler": makes anew each kind of connection that the pooler needs. */
import { rmSync, writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { describeError } from "../../../../cli/errors.js";
import { LoginError } from "../../../../postgres/client/login-error.js";
import { allowHint, type PrimaryAccess } from "../../state/lockouts.js";
import {
  anySuccessor,
  type CheckAnswer,
  type CheckRequest,
  type Login,
  type PoolerProblem,
  type ServerAddress,
} from "../../state/route.js";
import { poolerPaths } from "../directory/files.js";
import { checkCertificates } from "../directory/renewals.js";
import { ping } from "../nodes/ping.js";
import { AdminConsole, serverCount } from "../pgbouncer/console.js";
import { TrialLogins, trialDatabase } from "../pgbouncer/logins.js";
import { poolLimit } from "../pgbouncer/pool-limit.js";

interface UsedLogin extends Login {
  readonly hasClients: boolean;
}

/** The answer is due within a few seconds, and must fit into a poll. */
const maxPools = 8;
const maxProblems = 8;
const maxTextLength = 600;
/** One at a time, the logins to a distant node would take too long. Each uses one of its connection slots. */
const knocksAtOnce = 4;

const quoted = JSON.stringify;

export interface CheckedPooler {
  readonly directory: string;
  readonly port: number;
  readonly access: PrimaryAccess;
  readonly tryAgent: (agent: string) => Promise<unknown>;
}

/** Never rejects. */
export async function checkPooler(pooler: CheckedPooler, request: CheckRequest): Promise<CheckAnswer> {
  // A connection of its own never holds up a pause.
  const console = new AdminConsole(pooler.directory, pooler.port);
  const [ofAgents, ofServers] = await Promise.all([
    checkAgents(pooler, request),
    checkServers(pooler, request, console).catch(notChecked),
  ]);
  console.close();
  const problems = [...checkDirectory(pooler), ...ofAgents, ...ofServers.problems]
    .sort((a, b) => Number(b.successor !== undefined) - Number(a.successor !== undefined))
    .slice(0, maxProblems)
    .map((problem) => ({ ...problem, problem: problem.problem.slice(0, maxTextLength) }));
  return { ...ofServers, id: request.id, problems };
}

function checkDirectory({ directory }: CheckedPooler): PoolerProblem[] {
  const file = `${poolerPaths(directory).primary}.new`;
  try {
    writeFileSync(file, "\n", { mode: 0o600 });
    rmSync(file);
    return [];
  } catch (error) {
    const problem = `cannot record a new primary: ${describeError(error)}`;
    return [{ level: "error", successor: anySuccessor, problem, fix: "Let the controller write to its directory." }];
  }
}

/** Any agent can name the next primary, but the present primary's stops with its server. */
async function checkAgents({ tryAgent }: CheckedPooler, { nodes }: CheckRequest): Promise<PoolerProblem[]> {
  const results = await Promise.all(
    nodes
      .flatMap(({ name, agent }) => (agent === null ? [] : { name, agent }))
      .map(async ({ name, agent }) => ({ name, why: await tryAgent(agent).then(() => null, describeError) })),
  );
  const others = results.filter(({ name }) => name !== nodes[0]?.name);
  const hasNoUsableSuccessor = others.length > 0 && others.every(({ why }) => why !== null);
  return [...new Set(results.flatMap(({ why }) => why ?? []))].map((why) => {
    const names = results.filter((result) => result.why === why).map(({ name }) => quoted(name));
    return {
      ...(hasNoUsableSuccessor ? { level: "error", successor: anySuccessor } : { level: "warning" }),
      problem: `cannot make a new connection to the HTTP port of ${names.length === 1 ? "node" : "nodes"} ${names.join(", ")}: ${why}`,
      fix: 'Open that port to the pooler\'s host. If the certificates have another CA now, run "pg_replica pgbouncer" again with --cacert.',
    };
  });
}

async function checkServers(
  { directory, access: { destination, isLeftOut } }: CheckedPooler,
  { nodes, databases: open = ["postgres"], delayMs = 0 }: CheckRequest,
  console: AdminConsole,
): Promise<Omit<CheckAnswer, "id">> {
  await console.connect();
  const servers = nodes.flatMap(({ server }) => server ?? []);
  const [primary] = servers;
  if (primary === undefined) return { problems: [] };
  await sleep(delayMs);
  const settings = await console.settings();
  const logins = new TrialLogins(directory, settings);
  const role = logins.lookupRole;
  const databases = await console.databasesAt(primary);
  const inUse = (await console.pools())
    .filter((pool) => databases.some(({ name }) => name === pool.database))
    .filter((pool) => pool.user !== role && Number(pool.cl_active) + serverCount(pool) > 0);
  const pools = inUse
    .toSorted((a, b) => Number(b.cl_active) - Number(a.cl_active))
    .slice(0, maxPools)
    .map(({ database, user, cl_active }) => ({ database, user, hasClients: Number(cl_active) > 0 }));
  const idle = role && destination && trialDatabase(open, role, destination, isLeftOut);
  const lookups = role === null ? [] : lookupsFor(pools, role, settings.auth_dbname, idle);
  const used = [...pools, ...lookups];
  const problems = await Promise.all([
    used.length === 0 ? checkPorts(servers) : checkLogins(logins, servers, used, isLeftOut),
    checkLookups(logins, primary, lookups),
    checkCertificates(directory, settings.client_tls_cert_file ?? "", Date.now()),
  ]);
  return { problems: problems.flat(), poolLimit: poolLimit(inUse, databases, Number(settings.max_user_connections)) };
}

/** @param servers the primary first */
async function checkLogins(
  logins: TrialLogins,
  servers: readonly ServerAddress[],
  used: readonly UsedLogin[],
  isLeftOut: boolean,
): Promise<PoolerProblem[]> {
  const refusals = await Promise.all(servers.map((server) => knockAll(logins, server, used)));
  const refusal = [...(refusals[0]?.values() ?? [])].find(({ reason }) => reason === "hba");
  if (isLeftOut && refusal?.clientAddress) {
    const problem = `cannot serve any application, because no rule allows them from ${refusal.clientAddress}`;
    return [{ level: "error", problem, fix: allowHint([refusal.clientAddress]) }];
  }
  // A login that nobody uses and the primary rejects too is one that the operator does not want.
  const isWanted = (login: UsedLogin) => login.hasClients || refusals[0]?.get(login)?.reason !== "hba";
  return servers.flatMap((server, at) =>
    [...(refusals[at] ?? [])]
      .filter(([login, { reason }]) => reason !== "hba" || isWanted(login))
      .slice(0, 1)
      .map(([login, error]) => refused(server, login.user, error, at === 0)),
  );
}

/** Roles and passwords are replicated, so the primary answers for all nodes. */
async function checkLookups(
  logins: TrialLogins,
  primary: ServerAddress,
  lookups: readonly UsedLogin[],
): Promise<PoolerProblem[]> {
  const problems: PoolerProblem[] = [];
  for (const lookup of lookups) {
    try {
      await logins.lookUp(primary, lookup);
    } catch (error) {
      const reason = error instanceof LoginError ? error.reason : "other";
      if (reason === "not-installed") throw error;
      // Knocking reports these.
      if (reason === "unreachable") break;
      if (reason === "hba" || (reason === "other" && error instanceof LoginError && error.code === undefined)) continue;
      const isLockedOut = reason === "wrong-password" || reason === "role";
      if (!isLockedOut && !lookup.hasClients) continue;
      problems.push({
        ...(isLockedOut || reason === "privilege" ? { level: "error", successor: anySuccessor } : { level: "warning" }),
        problem: `cannot look up passwords in database ${quoted(lookup.database)}: ${describeError(error)}`,
        fix: 'Run "pg_replica pgbouncer" again, which restores the lookup role and its privileges.',
      });
      if (isLockedOut) break;
    }
  }
  return problems;
}

/** @param idleDatabase for a pooler that has no pools */
function lookupsFor(
  pools: readonly UsedLogin[],
  user: string,
  authDatabase?: string,
  idleDatabase?: string | null,
): UsedLogin[] {
  if (pools.length === 0) return idleDatabase ? [{ database: idleDatabase, user, hasClients: false }] : [];
  const databaseOf = (pool: Login) => authDatabase || pool.database;
  return [...new Set(pools.map(databaseOf))].map((database) => ({
    database,
    user,
    hasClients: pools.some((pool) => pool.hasClients && databaseOf(pool) === database),
  }));
}

/** For a pooler that has no login to try. @param servers the primary first */
async function checkPorts(servers: readonly ServerAddress[]): Promise<PoolerProblem[]> {
  const results = await Promise.all(servers.map((server) => ping(server)));
  return servers.flatMap((server, at) => {
    const error = new LoginError("unreachable", `port ${server.port} of ${server.host} accepts no connection`);
    return results[at] === "accepting" ? [] : refused(server, "", error, at === 0);
  });
}

async function knockAll(
  logins: TrialLogins,
  server: ServerAddress,
  all: readonly UsedLogin[],
): Promise<Map<UsedLogin, LoginError>> {
  const refusals = new Map<UsedLogin, LoginError>();
  for (let at = 0; at < all.length; at += knocksAtOnce) {
    const knocks = all
      .slice(at, at + knocksAtOnce)
      .map(async (login) => ({ login, error: await logins.knock(server, login) }));
    for (const { login, error } of await Promise.all(knocks)) if (error !== null) refusals.set(login, error);
    if ([...refusals.values()].some(({ reason }) => reason !== "hba")) break;
  }
  return refusals;
}

/** A switchover may be the cure for a primary that refuses the pooler. */
function refused({ name }: ServerAddress, user: string, error: LoginError, isPrimary: boolean): PoolerProblem {
  const fixes: Partial<Record<LoginError["reason"], string>> = {
    hba: `Admit role ${quoted(user)} from ${error.clientAddress ?? "the pooler's host"} on every node, for example with "pg_replica config allow".`,
    unreachable: "Open that node's PostgreSQL port to the pooler's host.",
  };
  return {
    level: "error",
    ...(isPrimary ? {} : { successor: name }),
    problem: `cannot make a new login to node ${quoted(name)}: ${error.message}`,
    fix:
      fixes[error.reason] ?? "Copy the servers' CA certificate to the pooler's server-ca.crt, and reload the pooler.",
  };
}

function notChecked(error: unknown): Omit<CheckAnswer, "id"> {
  const isMissing = error instanceof LoginError && error.reason === "not-installed";
  const fix = isMissing ? "Install pg_replica's package for PostgreSQL on the pooler's host." : "Try again later.";
  return { problems: [{ level: "unknown", problem: `could not try new logins: ${describeError(error)}`, fix }] };
}
