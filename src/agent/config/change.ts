/** Changes the cluster configuration: validates on every affected node, commits, and waits for the nodes to reload. */

import { admissionWarnings, withAdmission } from "../../control/config/allow.js";
import { rolledBack } from "../../control/config/credentials.js";
import { type Difference, diffDocuments, summarize } from "../../control/config/diff.js";
import { ConfigError, type Path, parseDocument, patchDocument } from "../../control/config/input.js";
import { modeWarnings, withKeptMode } from "../../control/config/mode-change.js";
import { declaredSettings } from "../../control/config/parameters.js";
import { policyProblems } from "../../control/config/policy-problems.js";
import { managesFiles, revisionsOf } from "../../control/config/revisions.js";
import { stateFeatures } from "../../control/features.js";
import { type ClusterConfig, type ConfigDocument, nodeConfig } from "../../control/state/config.js";
import type { Member } from "../../control/state/member.js";
import { isUnable, type Unable, unable, unableBecause } from "../../control/values/unable.js";
import { requiresTls } from "../../postgres/client/conninfo.js";
import type { Objection, Validation } from "../../postgres/cluster-config/types.js";
import { CommandError } from "../errors.js";
import { agentFeatures } from "../features.js";
import { accepted, type CommandContext } from "../requests/context.js";
import { waitUntil, withTimeout } from "../runtime/clock.js";
import {
  type ChangeRequest,
  type ChangeResult,
  type NodeResult,
  parseAttempt,
  parseInherited,
  parseValidation,
} from "./messages.js";

/** Here `askMember` also works for this node itself. */
export interface ChangeContext extends CommandContext {
  readonly isAuthenticated: boolean;
}

/** Together with the proposal, these fit into the 30 s for which SQL and the CLI wait. */
const askTimeoutMs = 6000;
/** The prediction of lock-outs alone may take 4 s of this. A request to a member ends after 10 s. */
const validateTimeoutMs = 9500;
const lookupTimeoutMs = 3000;
const retryForMs = 8000;
const catchUpMs = 1000;

/** A request without `base` is evaluated again if another change commits first. @throws CommandError, ConfigError */
export async function changeConfig(context: ChangeContext, request: ChangeRequest): Promise<ChangeResult> {
  const { clock, state } = context;
  const currentVersion = () => state().config?.version ?? 0;
  // "The previous version" would mean something else after another change.
  const expected = request.base ?? (request.rollback === null ? currentVersion() : undefined);
  await waitUntil(clock, () => currentVersion() >= (expected ?? 0), catchUpMs);
  for (const untilMs = clock.now() + retryForMs; ;) {
    const lookUp = (member: Member, command: string) => ask(context, member, command, {}, lookupTimeoutMs);
    const generated = await Promise.all(
      agentFeatures.parts.flatMap((feature) => feature.generatedConfig?.(state(), lookUp) ?? []),
    );
    const { config } = state();
    const base = currentVersion();
    if ((expected ?? base) !== base || clock.now() > untilMs) {
      const message = `the configuration was changed concurrently and is now at version ${base}`;
      throw new CommandError("config-conflict", message, "Review it and try again.", "40001");
    }
    const written = await withInherited(context, config, request);
    const given = request.document === undefined ? written : withFeatureSettings(context, written);
    const isRollback = request.rollback !== undefined;
    const isPatch = request.patch !== undefined || request.is_patched === true;
    const kept = isPatch ? given : withKeptMode(config?.document ?? {}, given, isRollback);
    const requested = generated.reduce((next, { update }) => (update ? parseDocument(update(next)) : next), kept);
    const document = isRollback ? parseDocument(rolledBack(requested, config?.document ?? {})) : requested;
    const differences = diffDocuments(config?.document ?? {}, document);
    refuseImpossiblePolicy(context, document, differences);
    for (const feature of stateFeatures.parts) feature.checkConfig?.(state(), document);
    const warnings = await validate(context, config?.document ?? {}, document, isRollback);
    for (const { path } of diffDocuments(requested, document)) {
      warnings.push(`${path} is not rolled back, because that could restore a revoked credential`);
    }
    warnings.push(...modeWarnings(state().durability.mode, config?.document ?? {}, document));
    if (request.allow !== undefined) warnings.push(...admissionWarnings(document, request.allow, hasTls(context)));
    warnings.push(...generated.flatMap((section) => section.warnings?.(differences) ?? []));
    const result = { changed: differences.length > 0, version: base, differences, warnings, nodes: [] };
    if (request.dry_run) return result;

    const summary = `${isRollback ? `rollback to version ${request.rollback ?? base - 1} ` : ""}${summarize(differences)}`;
    // An unchanged document is proposed too, because this node's copy may be stale.
    const outcome = await context.submit({ type: "configure", base, document, summary });
    if (outcome.ok && !result.changed) return result;
    if (!outcome.ok && outcome.code !== "config-conflict") accepted(context, outcome);
    await waitUntil(clock, () => currentVersion() > base, catchUpMs, 5);
    if (!outcome.ok) continue;
    const version = base + 1;
    const nodes = await Promise.all(
      dataNodes(context).map((member) => resultOn(context, member, version, differences)),
    );
    return { ...result, version, nodes };
  }
}

function withFeatureSettings({ state }: ChangeContext, document: ConfigDocument): ConfigDocument {
  return stateFeatures.parts.reduce((next, feature) => feature.completeConfig?.(state(), next) ?? next, document);
}

/** Only changed rules are checked, so that a rule which the members have outgrown does not block other changes. */
function refuseImpossiblePolicy(
  context: ChangeContext,
  document: ConfigDocument,
  differences: readonly Difference[],
): void {
  const mode = declaredSettings(document).mode ?? context.state().durability.mode;
  for (const { path, cause, hint } of policyProblems(document, dataNodes(context), mode === "quorum")) {
    if (differences.some((difference) => difference.path === path.join("."))) throw new ConfigError(path, cause, hint);
  }
}

/**
 * The first version with parameters or rules replaces the generated files. In a copy of another cluster they admit its clients,
 * so that version takes over their rules and TLS parameters, unless the request has its own.
 */
async function withInherited(
  context: ChangeContext,
  config: ClusterConfig | undefined,
  request: ChangeRequest,
): Promise<ConfigDocument> {
  const document = requestedDocument(config, request, hasTls(context));
  if (managesFiles(config) || !context.isAuthenticated || !(document.postgresql ?? document.nodes)) return document;
  // Every node is a copy of the first, so any answer will do.
  const replies = dataNodes(context).map((member) => ask(context, member, "configInherited", {}).then(parseInherited));
  const postgresql = await Promise.any(replies).catch(() => null);
  if (postgresql === null) return document;
  // Parsing drops an empty list, so the request is applied as it was written.
  if (request.document !== undefined) return patchDocument({ postgresql }, request.document);
  const base = { ...config?.document, postgresql };
  return request.allow === undefined
    ? patchDocument(base, request.patch)
    : withAdmission(base, request.allow, hasTls(context));
}

function requestedDocument(
  config: ClusterConfig | undefined,
  { document, patch, allow, rollback }: ChangeRequest,
  hasTls: boolean,
): ConfigDocument {
  if ([document, patch, allow, rollback].filter((field) => field !== undefined).length !== 1) {
    throw new CommandError("bad-request", "expected exactly one of document, patch, allow and rollback", "", "22023");
  }
  if (document !== undefined) return parseDocument(document);
  if (patch !== undefined) return patchDocument(config?.document ?? {}, patch);
  if (allow !== undefined) return withAdmission(config?.document ?? {}, allow, hasTls);
  return documentAt(config, rollback ?? (config?.version ?? 1) - 1);
}

export function documentAt(config: ClusterConfig | undefined, version: number): ConfigDocument {
  if (version === 0) return {};
  const found = revisionsOf(config).find((revision) => revision.version === version);
  if (found !== undefined) return found.document;
  const hint = '"pg_replica config history" lists the versions that are kept.';
  throw new CommandError("unknown-version", `configuration version ${version} does not exist`, hint, "22023");
}

/** A node whose disk was replaced is briefly a member twice; the newer record counts. */
function dataNodes({ state }: ChangeContext): Member[] {
  const members = state().members.filter(({ kind }) => kind === "data");
  return [...new Map(members.map((member) => [member.name, member])).values()];
}

/** If the nodes insist on TLS among themselves, every server offers it. */
function hasTls(context: ChangeContext): boolean {
  return dataNodes(context).every(({ dsn }) => requiresTls(dsn));
}

async function ask(
  context: ChangeContext,
  member: Member,
  command: string,
  args: Record<string, unknown>,
  timeoutMs = askTimeoutMs,
): Promise<unknown> {
  if (!context.isAlive(member.id)) throw new Error("it is unreachable");
  const reply = await withTimeout(context.clock, timeoutMs, context.askMember(member, command, args));
  if (reply === undefined) throw new Error("it did not answer in time");
  return reply;
}

/** @returns warnings @throws if a node objects, or if no server could check the change */
async function validate(
  context: ChangeContext,
  before: ConfigDocument,
  document: ConfigDocument,
  isRollback: boolean,
): Promise<string[]> {
  const differs = (part: (of: ConfigDocument) => unknown) =>
    JSON.stringify(part(before)) !== JSON.stringify(part(document));
  if (!differs(({ postgresql, nodes }) => [postgresql, nodes])) return [];
  if (!context.isAuthenticated) {
    const message = "parameters and access rules cannot be replicated in a cluster without a secret";
    throw new CommandError("not-authenticated", message, "Set pg_replica.secret_file on every node first.");
  }
  /** Has `member` check the configuration of `node`. */
  const check = async (member: Member, node: string): Promise<Validation | Unable> => {
    const reply = await ask(context, member, "configValidate", { document, node }, validateTimeoutMs)
      .then(parseValidation)
      .catch(unableBecause);
    if (isUnable(reply)) return reply;
    if (reply.objection === null) return reply.isComplete ? reply : unable("its agent has no background workers");
    if (node === member.name && !differs((of) => nodeConfig(of, node))) return reply;
    const { cause } = reply.objection;
    throw new ConfigError(
      pathOf(document, node, reply.objection),
      `rejected by node "${member.name}": ${cause}`,
      "Nothing was changed.",
    );
  };
  const members = dataNodes(context);
  const replies = await Promise.all(members.map((member) => check(member, member.name)));
  const checkers = members.filter((_, index) => !isUnable(replies[index]));
  const warnings = replies.flatMap((reply, index) => {
    const node = `node "${members[index]?.name}"`;
    if (isUnable(reply)) return [`${node} could not check the change: ${reply.why}`];
    return reply.warnings.map((text) => `${node}: ${text}`);
  });
  const [checker] = checkers;
  if (checker === undefined) {
    // An earlier version was validated when it was committed.
    if (isRollback) return warnings;
    throw new CommandError("not-validated", warnings.join("; "), 'Nothing was changed. See "pg_replica doctor".');
  }
  // One server checks the syntax of the rest: the overrides of absent nodes, and common values that overrides hide.
  const overridden = Object.keys(document.nodes ?? {}).filter((node) => differs(({ nodes }) => nodes?.[node]));
  const absent = overridden.filter((node) => !checkers.some(({ name }) => name === node));
  const hidesCommon = checkers.every(({ name }) => document.nodes?.[name]?.parameters !== undefined);
  for (const node of hidesCommon ? ["", ...absent] : absent) {
    const reply = await check(checker, node);
    if (isUnable(reply))
      throw new CommandError("not-validated", `node "${checker.name}" could not check the change: ${reply.why}`);
  }
  const unknown = absent.filter((node) => !members.some(({ name }) => name === node));
  return [...warnings, ...unknown.map((node) => `there is no data node "${node}"; its overrides apply if it joins`)];
}

/** Finds the place in the document from which a node got the entry that it objects to. */
function pathOf(document: ConfigDocument, node: string, { entry }: Objection): Path {
  if (entry === undefined) return [];
  const [section, key] = entry;
  const own = document.nodes?.[node]?.[section] ?? {};
  if (Object.hasOwn(own, key)) return ["nodes", node, section, key];
  return ["postgresql", section, typeof key === "number" ? key - Object.keys(own).length : key];
}

async function resultOn(
  context: ChangeContext,
  member: Member,
  version: number,
  differences: readonly Difference[],
): Promise<NodeResult> {
  const node = member.name;
  const attempt = await ask(context, member, "awaitConfig", { version })
    .then(parseAttempt)
    .catch(() => null);
  if (attempt === null) return { node, state: "pending", pending_restart: [], error: null };
  const { error, pendingRestart } = attempt;
  const isChanged = (name: string) => differences.some(({ path }) => path.endsWith(`.parameters.${name}`));
  return {
    node,
    state: error === null ? "applied" : "failed",
    pending_restart: pendingRestart.filter(isChanged),
    error,
  };
}
