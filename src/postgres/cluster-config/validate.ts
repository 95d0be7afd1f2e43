/** Finds out whether the local server could reload, restart and serve the other nodes with a proposed configuration. */
import { realpath } from "node:fs/promises";
import { dirname } from "node:path";
import { adjustedByAgent } from "../../control/config/drift.js";
import { hideRuleSecrets, isSensitive } from "../../control/config/secrets.js";
import { type Client, decidingRules, isLockedOut } from "../../control/hba/clients.js";
import type { HbaRule } from "../../control/hba/rules.js";
import { normalizeRule } from "../../control/hba/syntax.js";
import type { NodeConfig } from "../../control/state/config.js";
import { type Finding, restartBlocker } from "../../control/values/findings.js";
import { isUnable, unableBecause } from "../../control/values/unable.js";
import type { ConfigParser, Inspect } from "../access/types.js";
import { checkServerTls } from "../checks/server-tls.js";
import * as startup from "../checks/startup.js";
import { changesOf, type FileChange, type FilePlan, planFiles } from "../config/files.js";
import { blockOf, type Parameters, writtenValue } from "../config/render.js";
import { type Installation, parseInteger, readStartSettings, type StartSettings } from "../config/start-settings.js";
import { pathProblem } from "../os/system.js";
import { peerClients } from "./peer-clients.js";
import { checkRemovedMappings, checkRemovedRules } from "./revocation.js";
import { currentHba, type LineError, proposedHba, proposedIdentErrors } from "./rules.js";
import type { Membership, Objection, Review, Validation } from "./types.js";

export interface ConfiguredServer {
  readonly installation: Installation & { readonly versionNum: number };
  readonly inspect: Inspect;
  readonly parser: ConfigParser;
}

type Values = StartSettings["values"];

interface Proposal {
  readonly files: FilePlan;
  /** The values that a server start would use, before and after the change. */
  readonly before: Values;
  readonly after: Values;
}

export async function validate(
  server: ConfiguredServer,
  config: NodeConfig,
  membership: Membership | null,
  review?: Review,
): Promise<Validation> {
  const { installation, parser } = server;
  const files = await planFiles(installation, config).catch(unableBecause);
  if (isUnable(files)) return { isComplete: true, objection: { cause: files.why }, warnings: [] };
  const replaced = new Map(changesOf(files).map(({ path, after }) => [path, Buffer.from(after, "latin1").toString()]));
  const proposal = {
    files,
    before: (await readStartSettings(installation)).values,
    after: (await readStartSettings(installation, replaced)).values,
  };
  const objection =
    (await checkWritable(files)) ??
    (await checkParameters(parser, config.parameters, files)) ??
    (membership && (await checkStart(server, proposal, membership))) ??
    (await checkAccess(server, parser, proposal, membership)) ??
    null;
  if (membership === null) return { isComplete: true, objection, warnings: [] };
  const overridden = overriddenNames(config.parameters, proposal.after).map(
    (name) => `ALTER SYSTEM or the command line overrides ${name}`,
  );
  if (objection !== null || review === undefined) return { isComplete: true, objection, warnings: overridden };
  const reviewed = await reviewRules(server, files.pg_hba, review);
  return {
    isComplete: true,
    objection: reviewed.objection ?? checkRemovedMappings(files.pg_ident),
    warnings: [...overridden, ...reviewed.warnings],
  };
}

async function reviewRules(
  { inspect, parser }: ConfiguredServer,
  file: FileChange,
  { ruleReviews }: Review,
): Promise<Omit<Validation, "isComplete">> {
  if (file.before === file.after) return { objection: null, warnings: [] };
  const before = await currentHba(inspect);
  const { rules } = await proposedHba(parser, file);
  return {
    objection: await checkRemovedRules(file, before, rules),
    warnings: (await Promise.all(ruleReviews.map((review) => review(before, rules)))).flat(),
  };
}

export function overriddenNames(parameters: Parameters, values: Values): string[] {
  return Object.entries(parameters).flatMap(([name, value]) =>
    values.get(name) === writtenValue(name, value) || adjustedByAgent.includes(name) ? [] : [name],
  );
}

async function checkWritable(files: FilePlan): Promise<Objection | null> {
  for (const { path } of changesOf(files)) {
    const directory = dirname(await realpath(path).catch(() => path));
    const problem = await pathProblem(directory, "writable", "directory");
    if (problem !== null) return { cause: `directory "${directory}" ${problem}` };
  }
  return null;
}

async function checkParameters(
  parser: ConfigParser,
  parameters: Parameters,
  files: FilePlan,
): Promise<Objection | null> {
  for (const [name, value] of Object.entries(parameters)) {
    const error = await parser.checkSetting(name, writtenValue(name, value));
    if (error === null) continue;
    const mayQuoteSecret = isSensitive(name, value) && !error.startsWith("unrecognized");
    return {
      cause: mayQuoteSecret ? `PostgreSQL rejects the setting of "${name}"` : error,
      entry: ["parameters", name],
    };
  }
  if (files.parameters.before === files.parameters.after) return null;
  const broken = (await parser.fileSettings()).find(
    ({ error, file }) => error !== "" && file !== files.parameters.path,
  );
  return broken
    ? { cause: `the server cannot reload: ${broken.error} in file "${broken.file}" line ${broken.line}` }
    : null;
}

const factsSql = `
SELECT setting AS libdir, (SELECT count(*) FROM pg_replication_slots) AS slots,
       EXISTS (SELECT FROM pg_replication_slots WHERE slot_type = 'logical') AS "hasLogicalSlots"
  FROM pg_config() WHERE name = 'PKGLIBDIR'`;

/** Objects only to problems that the change introduces. */
async function checkStart(
  { installation, inspect }: ConfiguredServer,
  { before, after }: Proposal,
  { peers }: Membership,
): Promise<Objection | null> {
  const [facts] = await inspect<{ libdir: string; slots: number; hasLogicalSlots: boolean }>(factsSql);
  const { libdir = "", slots = 0, hasLogicalSlots = false } = facts ?? {};
  const atLeast = (values: Values, name: string, needed: number) =>
    parseInteger(values.get(name) ?? "10") < needed
      ? [blocker(name, `this cluster needs ${name} of at least ${needed}`)]
      : [];
  const problems = async (values: Values): Promise<Finding[]> => [
    ...startup.checkCombinations(values),
    ...startup.checkMembership({ values, locations: new Map(), fingerprint: "" }),
    // A base backup takes two WAL senders.
    ...atLeast(values, "max_wal_senders", peers.length + 2),
    ...atLeast(values, "max_replication_slots", Math.max(slots, peers.length + 1)),
    // From PostgreSQL 19 on, a logical slot raises the effective level by itself.
    ...(hasLogicalSlots && installation.versionNum < 190_000 && values.get("wal_level")?.toLowerCase() !== "logical"
      ? [blocker("wal_level", 'the existing logical replication slots need wal_level "logical"')]
      : []),
    ...(await startup.checkLibraries(installation, values, libdir)),
    ...(await startup.checkLibraries(installation, values, libdir, "session_preload_libraries")),
    ...(await startup.checkLibraries(installation, values, libdir, "local_preload_libraries")),
    ...(await startup.checkLogDirectory(installation, values)),
    ...(await startup.checkMemory(values)),
    ...(await checkServerTls(installation, values)),
  ];
  const found = await problems(after);
  const known = found.length === 0 ? [] : (await problems(before)).map(({ problem }) => problem);
  const added = found.find(({ problem }) => !known.includes(problem));
  return added ? { cause: added.problem, entry: ["parameters", added.subject] } : null;
}

function blocker(name: string, problem: string): Finding {
  return restartBlocker("config", name, problem, "");
}

async function checkAccess(
  { inspect, installation }: ConfiguredServer,
  parser: ConfigParser,
  proposal: Proposal,
  membership: Membership | null,
): Promise<Objection | null> {
  const { files, before, after } = proposal;
  const changed = changesOf(files);
  const changesTls = [...before.keys(), ...after.keys()].some(
    (name) => name.startsWith("ssl") && before.get(name) !== after.get(name),
  );
  if (changed.includes(files.pg_ident)) {
    const [error] = await proposedIdentErrors(parser, inspect, files.pg_ident, installation.versionNum);
    if (error !== undefined) return invalidLine(files, "pg_ident", error);
  } else if (!changed.includes(files.pg_hba) && !changesTls) return null;

  const { rules, errors } = await proposedHba(parser, files.pg_hba);
  if (errors[0] !== undefined) return invalidLine(files, "pg_hba", errors[0]);
  if (membership === null) return null;
  if (rules.length === 0) return { cause: `"${files.pg_hba.path}" would contain no rules` };
  const current = { rules: await currentHba(inspect), ssl: startup.isOn(before, "ssl") };
  const proposed = { rules, ssl: startup.isOn(after, "ssl") };
  for (const client of await peerClients(inspect, membership, [...current.rules, ...rules])) {
    const [rule] = decidingRules(proposed, client);
    const login = `the ${client.database === null ? "replication" : "rewind"} login of node "${client.node}" (role "${client.user}" from ${client.address})`;
    if (isLockedOut(current, proposed, client)) {
      if (rule === undefined) return { cause: `the change would lock out ${login}` };
      const demand = rule.method === "reject" ? "" : ", which is not known to pass this authentication method";
      return atLine(files, "pg_hba", rule.line, `the rule would lock out ${login}${demand}`);
    }
    const dependency = rule === undefined ? undefined : changedCredential(proposal, client, rule);
    if (dependency !== undefined)
      return { cause: `${login} depends on ${dependency}; change it in each node's own files` };
  }
  return null;
}

/** Returns a changed setting against which the client's or the server's identity is verified. */
function changedCredential(
  { files, before, after }: Proposal,
  { sslmode }: Client,
  { options }: HbaRule,
): string | undefined {
  const verifiesClient = options.some((option) => option.startsWith("clientcert="));
  const settings = [
    ...(sslmode.startsWith("verify") ? ["ssl_cert_file"] : []),
    ...(verifiesClient ? ["ssl_ca_file"] : []),
  ];
  const remaining = new Set(files.pg_ident.after.split("\n").map(normalizeRule));
  const losesMapping = blockOf(files.pg_ident.before)
    .rules.map(normalizeRule)
    .some((line) => !remaining.has(line) && options.includes(`map=${line.split(" ")[0]}`));
  return losesMapping ? "a removed user name mapping" : settings.find((name) => before.get(name) !== after.get(name));
}

function invalidLine(files: FilePlan, section: "pg_hba" | "pg_ident", { line, error }: LineError): Objection {
  const text = files[section].after.split("\n")[line - 1] ?? "";
  // PostgreSQL quotes the offending token, which in a rule with options could be part of a password.
  const cause =
    text.includes("=") || hideRuleSecrets(text) !== text
      ? error?.split(/[":\u00ab\u00bb\u201e\u201c]/)[0]?.trim()
      : error;
  return atLine(files, section, line, cause || "invalid entry");
}

function atLine(files: FilePlan, section: "pg_hba" | "pg_ident", line: number, cause: string): Objection {
  const { path, before, after } = files[section];
  const { firstLine, rules } = blockOf(after);
  if (rules[line - firstLine] !== undefined) return { cause, entry: [section, line - firstLine] };
  const presentLine = before.split("\n").indexOf(after.split("\n")[line - 1] ?? "") + 1;
  return { cause: `file "${path}" line ${presentLine}: ${cause}` };
}
