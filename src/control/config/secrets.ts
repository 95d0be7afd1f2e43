/** Which parts of the cluster configuration may hold a secret. */
import type { ConfigDocument, ServerConfig } from "../state/config.js";
import { shellSettings } from "./hooks.js";

export const hidden = "[hidden]";

const extensionsWithoutSecrets = /^(auto_explain|pg_prewarm|pg_stat_statements|pg_trgm|pgaudit|plpgsql)\./;

/** True for shell commands, and for the free-text parameters of extensions and applications. */
export function isSensitive(name: string, value: string): boolean {
  if (!name.includes(".")) return /_(command|conninfo)$/.test(name);
  if (extensionsWithoutSecrets.test(name)) return false;
  if (name.startsWith("pg_replica.")) return shellSettings.includes(name) || /_(dsn|conninfo)$/.test(name);
  return /pass|pwd|pin|secret|key|token|salt/.test(name) || !/^(on|off|true|false|-?\d{1,6} ?[a-z]{0,3})$/i.test(value);
}

/** A setting for a plan or a dry run, which may end up in the log of a deployment tool. */
export function describeSetting(name: string, value: string): string {
  return `${name} = ${value !== "" && isSensitive(name.toLowerCase(), value) ? hidden : `'${value}'`}`;
}

/** Cuts a pg_hba.conf rule off at its first option that can hold a secret. */
export function hideRuleSecrets(rule: string): string {
  return rule.replace(/(ldapbindpasswd|ldapurl|radiussecrets?).*/i, `$1=${hidden}`);
}

/** The document for readers who may not change it. Access rules are hidden entirely. */
export function publicDocument({ postgresql, nodes, ...rest }: ConfigDocument): ConfigDocument {
  return {
    ...rest,
    ...(postgresql && { postgresql: publicSection(postgresql) }),
    ...(nodes && { nodes: mapValues(nodes, publicSection) }),
  };
}

function publicSection({ parameters, pg_hba, pg_ident }: ServerConfig): ServerConfig {
  const show = (value: string, name: string) => (isSensitive(name, value) ? hidden : value);
  return {
    ...(parameters && { parameters: mapValues(parameters, show) }),
    ...(pg_hba && { pg_hba: [hidden] }),
    ...(pg_ident && { pg_ident: [hidden] }),
  };
}

function mapValues<T>(record: Readonly<Record<string, T>>, map: (value: T, key: string) => T): Record<string, T> {
  return Object.fromEntries(Object.entries(record).map(([key, value]) => [key, map(value, key)]));
}
