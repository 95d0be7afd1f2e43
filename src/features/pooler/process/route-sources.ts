/** Reads what a route says about the local server. */

import { networkInterfaces } from "node:os";
import type { HbaRule } from "../../../control/config/hba.js";
import { networkBits } from "../../../control/config/network.js";
import type { NodeView } from "../../../control/view/node-view.js";
import { isBalancedReplica } from "../../../http/health.js";
import type { Inspect } from "../../../postgres/access/types.js";
import { loadableHba } from "../../../postgres/cluster-config/rules.js";
import { longTransactionMs, type StandbyClients } from "../state/keeping-up.js";
import { hostNetwork, resolveRules } from "../state/resolved-rules.js";
import type { RouteRule } from "../state/route.js";
import { HostNames } from "./host-names.js";

/** Before PostgreSQL 16, a leading slash is part of the name. */
const matchesSql = (name: string) => `CASE WHEN NOT starts_with(entry, '/') THEN false
  WHEN current_setting('server_version_num')::int < 160000 THEN ${name} = entry ELSE ${name} ~ substr(entry, 2) END`;

const databasesSql = `SELECT entry, datname::text AS name FROM unnest($1::text[]) entry, pg_database
  WHERE ${matchesSql("datname::text")} OR starts_with(entry, 'same') AND datname IN (SELECT rolname FROM pg_roles) ORDER BY 1, 2`;

/** pg_has_role() would count superusers as members, which pg_hba.conf does not. */
const usersSql = `WITH RECURSIVE tree (entry, role) AS (
    SELECT '+' || rolname::text, oid FROM pg_roles WHERE '+' || rolname::text = ANY ($1::text[])
    UNION SELECT entry, m.member FROM tree JOIN pg_auth_members m ON m.roleid = tree.role)
  SELECT entry, rolname::text AS name FROM tree JOIN pg_roles r ON r.oid = tree.role WHERE rolcanlogin
  UNION SELECT entry, rolname::text FROM unnest($1::text[]) entry, pg_roles WHERE rolcanlogin AND ${matchesSql("rolname::text")}
  ORDER BY 1, 2`;

const md5Sql = "SELECT 1 FROM pg_authid WHERE rolcanlogin AND starts_with(rolpassword, 'md5') LIMIT 1";

const clientsSql = `SELECT host(a.client_addr) AS address,
    bool_or(r.pid IS NOT NULL OR a.xact_start < now() - interval '${longTransactionMs} ms') AS busy
  FROM pg_stat_activity a LEFT JOIN pg_stat_replication r ON r.pid = a.pid AND r.state = 'backup'
  WHERE a.client_addr IS NOT NULL GROUP BY 1 ORDER BY 1`;

export class RouteSources {
  readonly #inspect: Inspect;
  readonly #hosts = new HostNames();
  #loadTime: unknown;
  #loaded: readonly HbaRule[] | null = null;

  constructor(inspect: Inspect) {
    this.#inspect = inspect;
  }

  /** As GET /replica. */
  isReplica(view: NodeView): boolean {
    return isBalancedReplica(view, { lagBytes: null, replicationState: null });
  }

  async clients(): Promise<StandbyClients> {
    const rows = await this.#inspect<{ address: string; busy: boolean | null }>(clientsSql);
    return {
      busy: rows.flatMap(({ address, busy }) => (busy ? address : [])),
      others: rows.flatMap(({ address, busy }) => (busy ? [] : address)),
    };
  }

  /** The rules that the next reload would load. Null if the file has an error. */
  rulesInFile(): Promise<HbaRule[] | null> {
    return loadableHba(this.#inspect);
  }

  /** PostgreSQL shows only the file. So this reads it after each reload, and keeps the rules if the server has kept its own. */
  async rulesInForce(): Promise<readonly HbaRule[] | null> {
    const [row] = await this.#inspect("SELECT pg_conf_load_time()::text AS time");
    if (row?.time !== this.#loadTime) this.#loaded = (await this.rulesInFile()) ?? this.#loaded;
    this.#loadTime = row?.time;
    return this.#loaded;
  }

  /** The result can change without a reload, as when a role joins a group. @param proxies their addresses */
  async resolve(rules: readonly HbaRule[], proxies: readonly string[]): Promise<RouteRule[]> {
    const remote = rules.filter(({ type }) => type !== "local");
    const databases = await this.#matches(
      databasesSql,
      remote.flatMap((rule) => rule.databases.filter((entry) => /^(\/|same(role|group)$)/.test(entry))),
    );
    const users = await this.#matches(usersSql, [
      ...remote.flatMap((rule) => rule.users.filter((entry) => /^[+/]/.test(entry))),
      ...["samerole", "samegroup"].flatMap((entry) => databases.get(entry) ?? []).map((name) => `+${name}`),
    ]);
    const named = remote.map(({ address }) => address).filter((one) => one !== "all" && networkBits(one) === null);
    const hosts = named.filter((name) => !/^(\.|(same(host|net)|localhost)$)/.test(name));
    const networks = new Map([...(named.length > 0 ? ownNetworks() : []), ...(await this.#hosts.networks.of(hosts))]);
    const proxyNames = await this.#hosts.names.of(named.some((name) => name.startsWith(".")) ? proxies : []);
    const acceptsMd5 = remote.some(({ method }) => method === "md5" || method === "password");
    const hasMd5Passwords =
      acceptsMd5 &&
      (await this.#inspect(md5Sql).then(
        (rows) => rows.length > 0,
        () => true,
      ));
    return resolveRules(remote, { users, databases, networks, proxyNames, hasMd5Passwords });
  }

  async #matches(sql: string, entries: readonly string[]): Promise<Map<string, string[]>> {
    const names = new Map<string, string[]>(entries.map((entry) => [entry, []]));
    const rows = names.size === 0 ? [] : await this.#inspect<{ entry: string; name: string }>(sql, [[...names.keys()]]);
    for (const { entry, name } of rows) names.get(entry)?.push(name);
    return names;
  }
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
