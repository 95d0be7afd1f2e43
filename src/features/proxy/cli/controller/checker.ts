/** The controller's part of the check "pooler": makes anew each kind of connection that the pooler needs. */
import { writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { describeError } from "../../../../cli/errors.js";
import { LoginError } from "../../../../postgres/client/login-error.js";
import { removeFileSync } from "../../../../storage/durable-file.js";
import { allowHint, type PrimaryAccess } from "../../state/lockouts.js";
import {
  anySuccessor,
  type CheckAnswer,
  type CheckRequest,
  type Login,
  maxProblemLength,
  maxProblems,
  type PoolerProblem,
  type ProbeResult,
  type ServerAddress,
} from "../../state/route.js";
import { poolerPaths } from "../directory/files.js";
import { checkCertificates } from "../directory/renewals.js";
import { ping } from "../nodes/ping.js";
import { AdminConsole, type Pool, serverCount } from "../pgbouncer/console.js";
import { type Lookup, TrialLogins, trialDatabase } from "../pgbouncer/logins.js";
import { PasswordChanges } from "../pgbouncer/passwords.js";
import { poolLimit } from "../pgbouncer/pool-limit.js";

interface UsedLogin extends Login {
  readonly hasClients: boolean;
}

interface Trial {
  readonly console: AdminConsole;
  readonly logins: TrialLogins;
  readonly primary: ServerAddress;
  readonly pools: readonly UsedLogin[];
  /** The lookup role's logins. */
  readonly lookups: readonly UsedLogin[];
}

/** The answer is due within a few seconds. */
const maxPools = 8;
/** One at a time, the logins to a distant node would take too long. Each uses one of its connection slots. */
const knocksAtOnce = 4;

const quoted = JSON.stringify;

export class Checker {
  readonly #directory: string;
  readonly #port: number;
  readonly #tryAgent: (agent: string) => Promise<unknown>;
  readonly #passwords = new PasswordChanges();
  readonly #notedRoles = new Set<string>();
  /** Where the lookup role logged in at the last check. */
  #lookupDatabase = "postgres";

  constructor(directory: string, port: number, tryAgent: (agent: string) => Promise<unknown>) {
    this.#directory = directory;
    this.#port = port;
    this.#tryAgent = tryAgent;
  }

  /** Never rejects. */
  async check(request: CheckRequest, access: PrimaryAccess = { isLeftOut: false }): Promise<CheckAnswer> {
    const [ofAgents, ofServers] = await Promise.all([
      this.#checkAgents(request.nodes),
      this.#withConsole((console) => this.#checkServers(console, request, access)).catch(notChecked),
    ]);
    const problems = [this.#checkDirectory(), ofAgents, ofServers.problems]
      .flat()
      .sort((a, b) => Number(b.successor !== undefined) - Number(a.successor !== undefined))
      .slice(0, maxProblems)
      .map((one) => ({ ...one, problem: one.problem.slice(0, maxProblemLength) }));
    return { ...ofServers, id: request.id, problems };
  }

  /** Reads the secret of each role when its first client appears, so that a check can tell that it has changed. */
  noteRoles(pools: readonly Pool[], primary: ServerAddress): void {
    for (const { database, user, cl_active } of pools) {
      if (Number(cl_active) === 0 || this.#notedRoles.has(user)) continue;
      this.#notedRoles.add(user);
      // If this fails, the next check reads the secret or reports why it cannot.
      this.#withConsole(async (console) => {
        const settings = await console.settings();
        const logins = new TrialLogins(this.#directory, settings);
        if (logins.lookupRole === null || logins.lookupRole === user) return;
        const { secrets } = await logins.lookUp(primary, settings.auth_dbname || database, [{ database, user }]);
        this.#passwords.remember(user, secrets.get(user));
      }).catch(() => undefined);
    }
  }

  /**
   * Asks a server whether it is writable. Returns null if it gives no answer. Never rejects.
   */
  async probe(server: ServerAddress): Promise<ProbeResult | null> {
    const logins = await this.#withConsole(
      async (console) => new TrialLogins(this.#directory, await console.settings()),
    ).catch(() => null);
    if (!logins?.lookupRole) return "running";
    return logins.isWritable(server, this.#lookupDatabase).then(
      (isWritable) => (isWritable ? "writable" : "not-writable"),
      (error: unknown) => (error instanceof LoginError && error.reason !== "unreachable" ? "running" : null),
    );
  }

  #checkDirectory(): PoolerProblem[] {
    const file = `${poolerPaths(this.#directory).primary}.new`;
    try {
      writeFileSync(file, "\n", { mode: 0o600 });
      removeFileSync(file);
      return [];
    } catch (error) {
      const problem = `cannot record a new primary: ${describeError(error)}`;
      return [{ level: "error", successor: anySuccessor, problem, fix: "Let the controller write to its directory." }];
    }
  }

  /** Any agent can name the next primary, but the present primary's stops with its server. */
  async #checkAgents(nodes: CheckRequest["nodes"]): Promise<PoolerProblem[]> {
    const results = await Promise.all(
      nodes
        .flatMap(({ name, agent }) => (agent === null ? [] : { name, agent }))
        .map(async ({ name, agent }) => ({ name, why: await this.#tryAgent(agent).then(() => null, describeError) })),
    );
    const others = results.filter(({ name }) => name !== nodes[0]?.name);
    const hasNoUsableSuccessor = others.length > 0 && others.every(({ why }) => why !== null);
    return [...new Set(results.flatMap(({ why }) => why ?? []))].map((why) => {
      const names = results.filter((result) => result.why === why).map(({ name }) => quoted(name));
      return {
        ...(hasNoUsableSuccessor ? { level: "error", successor: anySuccessor } : { level: "warning" }),
        problem: `cannot make a new connection to the HTTP port of ${names.length === 1 ? "node" : "nodes"} ${names.join(", ")}: ${why}`,
        fix: "Open that port to the proxy's host, and finish any upgrade of the nodes. If their certificates have another CA now, set the proxy up again, with a new token if it has one.",
      };
    });
  }

  async #checkServers(
    console: AdminConsole,
    { nodes, databases: open, delayMs }: CheckRequest,
    { destination, isLeftOut }: PrimaryAccess,
  ): Promise<Omit<CheckAnswer, "id">> {
    const servers = nodes.flatMap(({ server }) => server ?? []);
    const [primary] = servers;
    if (primary === undefined) return { problems: [] };
    await sleep(delayMs);
    const settings = await console.settings();
    const logins = new TrialLogins(this.#directory, settings);
    const databases = await console.databasesAt(primary);
    const inUse = (await console.pools())
      .filter((pool) => databases.some(({ name }) => name === pool.database))
      .filter((pool) => pool.user !== logins.lookupRole && Number(pool.cl_active) + serverCount(pool) > 0);
    const pools = inUse
      .toSorted((a, b) => Number(b.cl_active) - Number(a.cl_active))
      .slice(0, maxPools)
      .map(({ database, user, cl_active }) => ({ database, user, hasClients: Number(cl_active) > 0 }));
    const role = logins.lookupRole;
    const idle = role && destination && trialDatabase(open, role, destination, isLeftOut);
    const lookups = role === null ? [] : lookupsFor(pools, role, settings.auth_dbname, idle);
    this.#lookupDatabase = lookups[0]?.database ?? this.#lookupDatabase;
    const ofLogins =
      pools.length + lookups.length === 0
        ? await checkPorts(servers)
        : await this.#checkLogins({ console, logins, primary, pools, lookups }, servers, isLeftOut);
    const ofFiles = await checkCertificates(this.#directory, settings.client_tls_cert_file ?? "", Date.now());
    const limit = poolLimit(inUse, databases, Number(settings.max_user_connections));
    return { problems: [...ofLogins, ...ofFiles], poolLimit: limit };
  }

  async #checkLogins(trial: Trial, servers: readonly ServerAddress[], isLeftOut: boolean): Promise<PoolerProblem[]> {
    const { logins, primary, pools, lookups } = trial;
    const [refusals, ofRoles] = await Promise.all([
      Promise.all(servers.map((server) => knockAll(logins, server, [...pools, ...lookups]))),
      this.#checkRoles(trial),
    ]);
    const refusal = [...(refusals[0]?.values() ?? [])].find(({ reason }) => reason === "hba");
    if (isLeftOut && refusal?.clientAddress) {
      const problem = `cannot serve any application, because no rule allows them from ${refusal.clientAddress}`;
      return [{ level: "error", problem, fix: allowHint([refusal.clientAddress]) }];
    }
    // A login that nobody uses and the primary rejects too is one that the operator does not want.
    const isWanted = (login: UsedLogin) => login.hasClients || refusals[0]?.get(login)?.reason !== "hba";
    const ofNodes = servers.flatMap((server, at) =>
      [...(refusals[at] ?? [])]
        .filter(([login, { reason }]) => reason !== "hba" || isWanted(login))
        .slice(0, 1)
        .map(([login, error]) => refused(server, login.user, error, server === primary)),
    );
    return [...ofNodes, ...ofRoles];
  }

  /** Roles and passwords are replicated, so the primary answers for all nodes. */
  async #checkRoles({ console, logins, primary, pools, lookups }: Trial): Promise<PoolerProblem[]> {
    if (logins.lookupRole === null) return [];
    const used = pools.filter(({ hasClients }) => hasClients);
    const problems: PoolerProblem[] = [];
    let found: Lookup | undefined;
    for (const lookup of lookups) {
      try {
        // All databases give the same answers, so one question shows that the lookup works in a further one.
        const answer = await logins.lookUp(primary, lookup.database, found ? pools.slice(0, 1) : pools);
        found ??= answer;
      } catch (error) {
        const reason = error instanceof LoginError ? error.reason : "other";
        if (reason === "not-installed") throw error;
        // Knocking reports these.
        if (reason === "unreachable") break;
        if (reason === "hba" || (reason === "other" && error instanceof LoginError && error.code === undefined))
          continue;
        if (reason === "too-many-connections") {
          const problem = `cannot log in, because the primary has no free connection: ${describeError(error)}`;
          const fix =
            "End idle sessions, or make the applications' pools smaller, or raise the limit, such as max_connections.";
          problems.push({ level: "error", problem, fix, isOfCluster: true });
          break;
        }
        const isLockedOut = reason === "wrong-password" || reason === "role";
        if (!isLockedOut && !lookup.hasClients) continue;
        const problem = `cannot look up passwords in database ${quoted(lookup.database)}: ${describeError(error)}`;
        const fix =
          'Run "pg_replica proxy setup" on its host, with a new token if it has one. That restores the lookup role and its privileges.';
        problems.push(
          isLockedOut || reason === "privilege"
            ? { level: "error", successor: anySuccessor, problem, fix }
            : { level: "warning", problem, fix: "See the primary's log." },
        );
        if (isLockedOut) break;
      }
    }
    const { secrets, barred }: Lookup = found ?? { secrets: new Map(), barred: [] };
    const doubts = this.#passwords.update(secrets, used, await console.servers(), logins.lookupRole);
    const consequence = "they get an error when its server connections are replaced";
    return [
      ...problems,
      ...[...new Set(used.map(({ user }) => user))]
        .filter((role) => secrets.get(role) === null)
        .map((role) => ({
          level: "warning" as const,
          problem: `has clients of role ${quoted(role)}, which can no longer log in through it; ${consequence}`,
          fix: "Disconnect those clients, or give the role LOGIN and a valid SCRAM password, and name it in --user.",
        })),
      ...used
        .filter((pool) => barred.some(({ database, user }) => database === pool.database && user === pool.user))
        .map(({ database, user }) => ({
          level: "warning" as const,
          problem: `has clients of role ${quoted(user)}, which can no longer connect to database ${quoted(database)}; ${consequence}`,
          fix: "Disconnect those clients, or grant the role CONNECT and let the database allow connections.",
        })),
      ...doubts.map(({ database, user }) => ({
        level: "warning" as const,
        problem: `has clients of role ${quoted(user)} in database ${quoted(database)}, and the role's password was set again; unless one has logged in since, ${consequence}`,
        fix: "Log in once through the proxy, with that role and database.",
      })),
    ];
  }

  /** Uses a connection of its own, so that it never holds up a pause. */
  async #withConsole<T>(use: (console: AdminConsole) => Promise<T>): Promise<T> {
    const console = new AdminConsole(this.#directory, this.#port);
    try {
      await console.connect();
      return await use(console);
    } finally {
      console.close();
    }
  }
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
    hba: `Admit role ${quoted(user)} from ${error.clientAddress ?? "the proxy's host"} on every node, for example with "pg_replica config allow".`,
    unreachable: "Open that node's PostgreSQL port to the proxy's host.",
  };
  return {
    level: "error",
    ...(isPrimary ? {} : { successor: name }),
    problem: `cannot make a new login to node ${quoted(name)}: ${error.message}`,
    fix:
      fixes[error.reason] ??
      "Check that node's certificate. If the proxy has a server-ca.crt, copy the servers' CA certificate there, and reload the proxy.",
  };
}

function notChecked(error: unknown): Omit<CheckAnswer, "id"> {
  const isMissing = error instanceof LoginError && error.reason === "not-installed";
  const fix = isMissing ? "Install pg_replica's package for PostgreSQL on the proxy's host." : "Try again later.";
  return { problems: [{ level: "unknown", problem: `could not try new logins: ${describeError(error)}`, fix }] };
}
