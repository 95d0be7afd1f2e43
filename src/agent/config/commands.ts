/** The commands that read and change the cluster configuration. */

import * as v from "valibot";
import { ConfigError, parseDocument } from "../../control/config/input.js";
import { managesFiles, revisionsOf } from "../../control/config/revisions.js";
import { hideRuleSecrets, publicDocument } from "../../control/config/secrets.js";
import { describeError } from "../../control/errors.js";
import { type ConfigDocument, nodeConfig } from "../../control/state/config.js";
import type { Validation } from "../../postgres/cluster-config/types.js";
import { CommandError } from "../errors.js";
import { type AnyCommand, command, execute } from "../requests/command.js";
import type { CommandContext } from "../requests/context.js";
import { noArgs, outline } from "../requests/schemas.js";
import type { RunningFeatures } from "../running-features.js";
import type { ConfigApplier, ConfigContext } from "./applier.js";
import { changeConfig, documentAt } from "./change.js";
import type { DriftMonitor } from "./drift-monitor.js";
import {
  attemptSchema,
  type ChangeResult,
  changeRequest,
  inheritedSchema,
  profileSchema,
  validateRequest,
  validationSchema,
  versionRequest,
} from "./messages.js";

interface ConfigNode extends ConfigContext {
  readonly attached: { readonly applier: ConfigApplier; readonly drift: DriftMonitor } | null;
  readonly features: Pick<RunningFeatures, "execute" | "ruleReviews">;
}

export interface Versioned {
  readonly version: number;
  readonly document: ConfigDocument;
}

const applyTimeoutMs = 5000;

const versioned = outline<Versioned>(v.object({ version: v.number(), document: v.object({}) }));

export const configGet = command({
  args: versionRequest,
  result: versioned,
  permission: "admin",
  runsOn: "receiver",
  run(context, args) {
    const { config } = context.state();
    const version = args.version ?? config?.version ?? 0;
    return { version, document: documentAt(config, version) };
  },
});

export const configChange = command({
  args: changeRequest,
  result: outline<ChangeResult>(v.object({ changed: v.boolean(), version: v.number() })),
  permission: "admin",
  runsOn: "receiver",
  run(context, request, node: ConfigNode) {
    const askMember: CommandContext["askMember"] = (member, name, input) => {
      if (member.id !== context.selfId) return context.askMember(member, name, input);
      const own = askedDuringChange[name];
      return own === undefined ? node.features.execute(name, input, context) : execute(name, own, input, context, node);
    };
    const isAuthenticated = node.network.isAuthenticated();
    return changeConfig({ ...context, askMember, isAuthenticated }, request).catch(invalidConfig);
  },
});

export const configValidate = command({
  args: validateRequest,
  result: validationSchema,
  permission: "admin",
  runsOn: "receiver",
  run: (_context, request, node: ConfigNode) => validate(node, request).catch(invalidConfig),
});

export const configInherited = command({
  args: noArgs,
  result: inheritedSchema,
  permission: "admin",
  runsOn: "receiver",
  async run(_context, _args, { configuration }: ConfigNode) {
    if (configuration === null) throw new CommandError("no-server", "the server is not running");
    return (await configuration.installedAccess?.().catch(serverFailed)) ?? null;
  },
});

export const awaitConfig = command({
  args: versionRequest,
  result: attemptSchema,
  permission: "read",
  runsOn: "receiver",
  run: (_context, { version }, { attached, isServerUp }: ConfigNode) =>
    attached !== null && isServerUp() ? attached.applier.waitFor(version ?? 0, applyTimeoutMs) : null,
});

export const publicConfig = command({
  args: noArgs,
  result: versioned,
  permission: "read",
  runsOn: "receiver",
  run: ({ state }) => ({
    version: state().config?.version ?? 0,
    document: publicDocument(state().config?.document ?? {}),
  }),
});

export const revisions = command({
  args: noArgs,
  result: v.array(v.object({ version: v.number(), at: v.string(), node: v.string(), summary: v.string() })),
  permission: "read",
  grantable: true,
  runsOn: "receiver",
  run: ({ state }) =>
    revisionsOf(state().config).map(({ version, atMs, by, summary }) => ({
      version,
      at: new Date(atMs).toISOString(),
      node: by,
      summary,
    })),
});

export const profile = command({
  args: noArgs,
  result: v.nullable(profileSchema),
  permission: "read",
  runsOn: "receiver",
  run: (_context, _args, { attached }: ConfigNode) => attached?.drift.profile().catch(serverFailed) ?? null,
});

/** A change asks every data node. This node answers without a connection to itself. */
const askedDuringChange: Readonly<Record<string, AnyCommand<ConfigNode>>> = {
  configValidate,
  configInherited,
  awaitConfig,
};

async function validate(
  { state, configuration, isServerUp, selfName, attached, features }: ConfigNode,
  { document, node }: v.InferOutput<typeof validateRequest>,
): Promise<Validation> {
  if (attached === null || configuration === null || !isServerUp())
    throw new CommandError("no-server", "the server is not running");
  const config = nodeConfig(parseDocument(document), node);
  const result = await configuration
    .validate(config, node === selfName ? attached.applier.membership : null, { ruleReviews: features.ruleReviews })
    .catch(serverFailed);
  if (result.objection !== null || managesFiles(state().config)) return result;
  // A cluster that was created from a backup or an upstream still has the generated files of the original.
  const isClean = await configuration.isInstalled(nodeConfig({}, node)).catch(serverFailed);
  if (isClean) return result;
  const inherited = await configuration.installedAccess?.().catch(serverFailed);
  const removed = (["pg_hba", "pg_ident"] as const).flatMap((file) =>
    (inherited?.[file] ?? [])
      .filter((rule) => !config[file].includes(rule))
      .map((rule) => `this removes the rule "${hideRuleSecrets(rule)}", which an earlier cluster left in ${file}.conf`),
  );
  const leftover = "this replaces the parameters that an earlier cluster left in the generated files";
  return { ...result, warnings: [...result.warnings, leftover, ...removed] };
}

function serverFailed(error: unknown): never {
  throw new CommandError("no-server", describeError(error));
}

function invalidConfig(error: unknown): never {
  throw error instanceof ConfigError ? new CommandError("invalid-config", error.message, error.hint, "22023") : error;
}
