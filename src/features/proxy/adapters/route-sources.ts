/** Reads what a route says about the local server. */

import { networkInterfaces } from "node:os";
import { networkBits } from "../../../control/hba/network.js";
import { anyHashMethods, type HbaRule } from "../../../control/hba/rules.js";
import type { NodeView } from "../../../control/view/node-view.js";
import { isBalancedReplica } from "../../../http/health.js";
import type { Inspect } from "../../../postgres/access/types.js";
import { loadableHba } from "../../../postgres/cluster-config/rules.js";
import { longTransactionMs, type StandbyClients } from "../state/keeping-up.js";
import { hostNetwork, type RuleFacts, resolveRules } from "../state/resolved-rules.js";
import type { RouteRule } from "../state/route.js";
import { catalogVersionSql } from "./catalog-version.js";
import { HostNames } from "./host-names.js";

const matchesSql = (name: string) => `CASE WHEN starts_with(entry, '/') THEN ${name} ~ substr(entry, 2) END`;

const databasesSql = `SELECT entry, datname::text AS name FROM unnest($1::text[]) entry, pg_database
  WHERE ${matchesSql("datname::text")} OR starts_with(entry, 'same') AND datname IN (SELECT rolname FROM pg_roles) ORDER BY 1, 2`;

/** pg_has_role() would count superusers as members, which pg_hba.conf does not. */
const usersSql = `WITH RECURSIVE tree (entry, role) AS (
    SELECT '+' || rolname::text, oid FROM pg_roles WHERE '+' || rolname::text IN (SELECT unnest($1::text[]))
    UNION SELECT entry, m.member FROM tree JOIN pg_auth_members m ON m.roleid = tree.role)
  SELECT entry, rolname::text AS name FROM tree JOIN pg_roles r ON r.oid = tree.role WHERE rolcanlogin
  UNION SELECT entry, rolname::text FROM unnest($1::text[]) entry, pg_roles
    WHERE rolcanlogin AND ${matchesSql("rolname::text")}
  ORDER BY 1, 2`;

const md5Sql = "SELECT 1 FROM pg_authid WHERE rolcanlogin AND starts_with(rolpassword, 'md5') LIMIT 1";

const sessionsSql = `SELECT host(a.client_addr) AS address, a.client_port AS port, r.pid IS NOT NULL AS "isSender",
    r.state = 'backup' OR a.xact_start < now() - interval '${longTransactionMs} ms' AS "isBusy"
  FROM pg_stat_activity a LEFT JOIN pg_stat_replication r ON r.pid = a.pid
  WHERE a.client_addr IS NOT NULL ORDER BY 1, 2`;

type SessionRow = { address: string; port: number; isSender: boolean; isBusy: boolean | null };

const fileVersionSql = `SELECT concat_ws(' ', size, modification, change) AS version
  FROM pg_stat_file(current_setting('hba_file'), true)`;

type CatalogFacts = Pick<RuleFacts, "users" | "databases" | "hasMd5Passwords">;

/** What a list of rules leaves to the node, and the last answers. */
interface Resolution {
  /** The entries that stand for several names. */
  readonly databases: readonly string[];
  readonly users: readonly string[];
  readonly acceptsMd5: boolean;
  /** The addresses that are no networks. */
  readonly named: readonly string[];
  catalog?: { readonly version: string | null; readonly facts: CatalogFacts; readonly key: string };
  result?: { readonly catalogKey: string; readonly hostsKey: string; readonly rules: readonly RouteRule[] };
}

/** Its methods are called several times a second. While nothing changes, they return the same lists without going through them. */
export class RouteSources {
  readonly #inspect: Inspect;
  readonly #hosts = new HostNames();
  #loadTime: unknown;
  #loaded: readonly HbaRule[] | null = null;
  #file: { readonly version: string | null; readonly rules: readonly HbaRule[] | null } | undefined;
  readonly #resolutions = new WeakMap<readonly HbaRule[], Resolution>();

  constructor(inspect: Inspect) {
    this.#inspect = inspect;
  }

  /** As GET /replica. */
  isReplica(view: NodeView): boolean {
    return isBalancedReplica(view, { lagBytes: null, replicationState: null });
  }

  async clients(): Promise<StandbyClients> {
    const rows = await this.#inspect<SessionRow>(sessionsSql);
    const busy = new Set(rows.flatMap(({ address, isBusy }) => (isBusy ? address : [])));
    const others = new Set(rows.map(({ address }) => address)).difference(busy);
    // A base backup streams its WAL over a second connection.
    const isLong = ({ isBusy, isSender }: SessionRow) => isBusy || isSender;
    const ports = {
      long: rows.flatMap((row) => (isLong(row) ? row.port : [])),
      short: rows.flatMap((row) => (isLong(row) ? [] : row.port)),
    };
    return { busy: [...busy], others: [...others], ...(busy.size > 0 && { ports }) };
  }

  /**
   * The rules that the next reload would load. Null if the file has an error.
   * @param rereads if false, the last rules stand while the file's size and times do, whatever happens to the files that it includes
   */
  async rulesInFile(rereads: boolean): Promise<readonly HbaRule[] | null> {
    const version = await this.#version(fileVersionSql);
    if (!rereads && version !== null && version === this.#file?.version) return this.#file.rules;
    const read = await loadableHba(this.#inspect);
    const text = JSON.stringify(read);
    const rules = [this.#loaded, this.#file?.rules].find((known) => known && JSON.stringify(known) === text) ?? read;
    this.#file = { version, rules };
    return rules;
  }

  /** PostgreSQL shows only the file. So this reads it after each reload, and keeps the rules if the server has kept its own. */
  async rulesInForce(): Promise<readonly HbaRule[] | null> {
    const [row] = await this.#inspect("SELECT pg_conf_load_time()::text AS time");
    if (row?.time !== this.#loadTime) this.#loaded = (await this.rulesInFile(true)) ?? this.#loaded;
    this.#loadTime = row?.time;
    return this.#loaded;
  }

  /** The result can change without a reload, as when a role joins a group. @param proxies returns their addresses */
  async resolve(rules: readonly HbaRule[], proxies: () => readonly string[]): Promise<readonly RouteRule[]> {
    const resolution = this.#resolutions.get(rules) ?? resolutionOf(rules);
    this.#resolutions.set(rules, resolution);
    const { named } = resolution;
    const { facts, key: catalogKey } = await this.#readCatalog(resolution);
    const hosts = named.filter((name) => !/^(\.|(same(host|net)|localhost)$)|\//.test(name));
    const networks = new Map([...(named.length > 0 ? ownNetworks() : []), ...(await this.#hosts.networks.of(hosts))]);
    const proxyNames = await this.#hosts.names.of(named.some((name) => name.startsWith(".")) ? proxies() : []);
    const hostsKey = JSON.stringify([[...networks], [...proxyNames]]);
    if (resolution.result?.catalogKey !== catalogKey || resolution.result.hostsKey !== hostsKey)
      resolution.result = { catalogKey, hostsKey, rules: resolveRules(rules, { ...facts, networks, proxyNames }) };
    return resolution.result.rules;
  }

  async #readCatalog(resolution: Resolution): Promise<NonNullable<Resolution["catalog"]>> {
    const { acceptsMd5 } = resolution;
    const isNeeded = acceptsMd5 || resolution.databases.length + resolution.users.length > 0;
    const version = isNeeded ? await this.#version(catalogVersionSql) : "";
    if (version !== null && version === resolution.catalog?.version) return resolution.catalog;
    const databases = await this.#matches(databasesSql, resolution.databases);
    const users = await this.#matches(usersSql, [
      ...resolution.users,
      ...["samerole", "samegroup"].flatMap((entry) => databases.get(entry) ?? []).map((name) => `+${name}`),
    ]);
    const md5Roles = acceptsMd5 ? await this.#inspect(md5Sql).catch(() => null) : [];
    const hasMd5Passwords = md5Roles?.length !== 0;
    resolution.catalog = {
      version: md5Roles === null ? null : version,
      facts: { users, databases, hasMd5Passwords },
      key: JSON.stringify([[...users], [...databases], hasMd5Passwords]),
    };
    return resolution.catalog;
  }

  /** Null if it is unknown, so that the caller assumes a change. */
  async #version(sql: string): Promise<string | null> {
    const [row] = await this.#inspect<{ version: string }>(sql).catch(() => []);
    return row?.version ?? null;
  }

  async #matches(sql: string, entries: readonly string[]): Promise<Map<string, string[]>> {
    const names = new Map<string, string[]>(entries.map((entry) => [entry, []]));
    const rows = names.size === 0 ? [] : await this.#inspect<{ entry: string; name: string }>(sql, [[...names.keys()]]);
    for (const { entry, name } of rows) names.get(entry)?.push(name);
    return names;
  }
}

function resolutionOf(rules: readonly HbaRule[]): Resolution {
  const remote = rules.filter(({ type }) => type !== "local");
  const distinct = (entriesOf: (rule: HbaRule) => readonly string[] | string) => [
    ...new Set(remote.flatMap(entriesOf)),
  ];
  return {
    databases: distinct(({ databases }) => databases).filter((entry) => /^(\/|same(role|group)$)/.test(entry)),
    users: distinct(({ users }) => users).filter((entry) => /^[+/]/.test(entry)),
    acceptsMd5: remote.some(({ method }) => anyHashMethods.includes(method)),
    named: distinct(({ address }) => address).filter((address) => address !== "all" && networkBits(address) === null),
  };
}

/** These would mean other addresses on a proxy's host. */
function ownNetworks(): Array<[string, string[]]> {
  const own = Object.values(networkInterfaces()).flatMap((all = []) => all);
  return [
    ["localhost", ["127.0.0.1/32", "::1/128"]],
    ["samehost", own.map(({ address }) => hostNetwork(address))],
    ["samenet", own.map(({ address, cidr }) => cidr ?? hostNetwork(address))],
  ];
}
