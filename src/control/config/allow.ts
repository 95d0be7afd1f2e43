/** `config allow`: adds the pg_hba.conf rule that admits an application's network. */

import { isLoopback, networkBits } from "../hba/network.js";
import { normalizeRule, splitRule } from "../hba/syntax.js";
import type { ConfigDocument } from "../state/config.js";
import { ConfigError, patchDocument } from "./input.js";

export interface Admission {
  readonly network: string;
  readonly user?: string | undefined;
  readonly database?: string | undefined;
  readonly method?: string | undefined;
  /** Whether to admit only TLS connections. By default, remote clients need TLS. */
  readonly ssl?: boolean | undefined;
}

/**
 * The rule goes last, but before one that rejects all remaining clients. A rule that differs only in whether it requires TLS is
 * replaced if `ssl` is given. Otherwise it stays, because its clients may depend on it.
 * @throws ConfigError, also if a new rule would need TLS by default, but the servers may not offer it
 */
export function withAdmission(document: ConfigDocument, admission: Admission, hasTls: boolean): ConfigDocument {
  const { network, method } = admission;
  // A rule that rejects must also match the clients without TLS.
  const isRemoteAdmission = method !== "reject" && !isLoopback(network);
  const ssl = admission.ssl ?? (method === "cert" || isRemoteAdmission);
  const scope = ruleWithoutType(admission);
  const rule = `${ssl ? "hostssl" : "host"} ${scope}`;
  const rules = document.postgresql?.pg_hba ?? [];
  const end = rules.findIndex((line) => line.includes("reject") && rejectsEveryone(line));
  const position = end < 0 ? rules.length : end;
  const isSame = (line: string, index: number) =>
    index < position && [`host ${scope}`, `hostssl ${scope}`].includes(normalizeRule(line));
  const same = rules.filter(isSame);
  if (same.length > 0 && (admission.ssl === undefined || same.every((line) => normalizeRule(line) === rule)))
    return document;
  if (!hasTls && isRemoteAdmission && admission.ssl === undefined && method !== "cert") {
    throw new ConfigError(
      ["ssl"],
      `clients in ${network} need TLS, but the nodes are not known to offer it`,
      'Run "pg_replica secure" first, or add --ssl if every server has ssl on. To admit clients without TLS, add --no-ssl.',
    );
  }
  const first = same.length > 0 ? rules.findIndex(isSame) : position;
  const pg_hba = rules.filter((line, index) => !isSame(line, index)).toSpliced(first, 0, rule);
  return patchDocument(document, { postgresql: { pg_hba } });
}

/** Warns if `document` admits the remote clients of `admission` without TLS, although the user has not asked for that. */
export function admissionWarnings(document: ConfigDocument, admission: Admission, hasTls: boolean): string[] {
  const { network, method, ssl } = admission;
  if (ssl !== undefined || method === "reject" || isLoopback(network)) return [];
  const plain = `host ${ruleWithoutType(admission)}`;
  if (!document.postgresql?.pg_hba?.some((line) => normalizeRule(line) === plain)) return [];
  const repeat = "repeat this command with --ssl";
  const advice = hasTls ? repeat : `run "pg_replica secure" and ${repeat}`;
  return [`clients in ${network} can connect without TLS; to require it, ${advice}`];
}

function ruleWithoutType({ network, user = "all", database = "all", method = "scram-sha-256" }: Admission): string {
  if (!/^[a-z0-9-]+$/.test(method)) throw new ConfigError(["method"], "invalid authentication method");
  return [names(database, "database"), names(user, "user"), cidr(network), method].join(" ");
}

function rejectsEveryone(line: string): boolean {
  const { type, databases, users, address, method } = splitRule(line);
  return `${type} ${databases} ${users} ${method}` === "host all all reject" && /^all$|\/0$/.test(address);
}

function cidr(network: string): string {
  if (["all", "samehost", "samenet"].includes(network)) return network;
  if (networkBits(network) === null || network.includes("%")) {
    throw new ConfigError(["network"], "invalid IP address or network", "Write it as in 10.0.0.0/24 or 10.0.0.7.");
  }
  return network.includes("/") ? network : `${network}/${network.includes(":") ? 128 : 32}`;
}

function names(list: string, field: string): string {
  const quote = (name: string) => {
    // Even in quotes, a leading slash starts a regular expression.
    if (/^$|^\/|["\p{Cc}]/u.test(name)) throw new ConfigError([field], "invalid name");
    // Within the quotes, a plus sign would be part of the name instead of marking a group.
    return /^\+?[\w-]+$/.test(name) ? name : name.replace(/^(\+?)(.*)/s, '$1"$2"');
  };
  return list
    .split(",")
    .map((name) => quote(name.trim()))
    .join(",");
}
