/** Collects the parts of the local server's configuration that should be the same on every node. */
import { createHash } from "node:crypto";
import { type ConfigProfile, isCompared } from "../../control/config/drift.js";
import { hidden, isSensitive } from "../../control/config/secrets.js";
import { type HbaRule, nameOf } from "../../control/hba/rules.js";
import { normalizeRule } from "../../control/hba/syntax.js";
import type { ServerConfig } from "../../control/state/config.js";
import { readBytes, ruleFiles } from "../config/files.js";
import { memoryFileName } from "../config/memory-sizing.js";
import { blockOf } from "../config/render.js";
import { contentLines, parseList } from "../config/start-settings.js";
import { toRaw } from "../formats/config-file.js";
import { currentHba } from "./rules.js";
import type { ConfiguredServer } from "./validate.js";

const defaultsSql = `
SELECT lower(name COLLATE "C") AS name, coalesce(boot_val, '') AS value, pending_restart AS pending
  FROM pg_settings WHERE pending_restart OR name = ANY ($1::text[])`;

export function digestOf(value: unknown): string {
  return createHash("sha256").update(JSON.stringify(value)).digest("base64url").slice(0, 11);
}

/** @param memberRole the role as which the other nodes log in; the login checks cover its rules */
export async function readProfile(
  server: ConfiguredServer,
  overrides: ServerConfig,
  memberRole: string,
): Promise<ConfigProfile> {
  const paths = await ruleFiles(server.installation);
  const { firstLine } = blockOf(await readBytes(paths.pg_hba));
  const rules = await currentHba(server.inspect);
  // Applications may use the same role, but not from where it may replicate.
  const isForRole = ({ users }: HbaRule) => users.join() === memberRole;
  const nodeAddresses = new Set(
    rules.filter((rule) => isForRole(rule) && rule.databases.includes("replication")).map(({ address }) => address),
  );
  const hba = rules.map((rule) => ({
    ...rule,
    // Every member must send the names without their quotes, or the rules would differ and block a switchover.
    databases: rule.databases.map(nameOf),
    users: rule.users.map(nameOf),
    address: nameOf(rule.address),
    isOwn:
      overrides.pg_hba?.[rule.line - firstLine] !== undefined || (isForRole(rule) && nodeAddresses.has(rule.address)),
  }));
  const ownMappings = overrides.pg_ident?.map(toRaw) ?? [];
  const mappings = contentLines(await readBytes(paths.pg_ident)).flatMap(({ line }) =>
    ownMappings.includes(line) ? [] : [normalizeRule(line)],
  );
  const { parameters, pending } = await readParameters(server);
  const exempt = [...Object.keys(overrides.parameters ?? {}), ...pending];
  return { parameters, exempt, hba, identDigest: digestOf([...new Set(mappings)].sort()) };
}

/** pg_settings alone would not do, because the agent's session overrides several parameters. */
async function readParameters({ parser, inspect }: ConfiguredServer) {
  const loaded = await parser.loadedSettings();
  const rows = await inspect<{ name: string; value: string; pending: boolean }>(defaultsSql, [
    loaded.map(({ name }) => name),
  ]);
  const defaults = new Map(rows.map(({ name, value }) => [name, value]));
  const entries = loaded
    // Nodes of different sizes are meant to differ in these.
    .map(
      ({ name, value, file }) => [name.toLowerCase(), file.endsWith(`/${memoryFileName}`) ? "sized" : value] as const,
    )
    .filter(([name, value]) => isCompared(name) && value !== defaults.get(name))
    .map(([name, value]) => [name, comparable(name, value)] as const);
  return {
    parameters: Object.fromEntries(entries),
    pending: rows.flatMap(({ name, pending }) => (pending ? [name] : [])),
  };
}

/** Even a hash of a secret could be guessed, so only its presence is compared. */
function comparable(name: string, value: string): string {
  if (isSensitive(name, value)) return hidden;
  return name.endsWith("_libraries") ? parseList(value).sort().join() : value;
}
