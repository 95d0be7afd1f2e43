/**
 * The agent's configuration commands. Those whose names begin with "config" reveal secrets or can run programs on every node.
 * SQL allows them to superusers only (extension/socket_call.c), and the peer port to authenticated callers only.
 */
import { nodeConfig } from "../../control/config/document.js";
import { ConfigError, parseDocument } from "../../control/config/input.js";
import { managesFiles, revisionsOf } from "../../control/config/revisions.js";
import { publicDocument } from "../../control/config/secrets.js";
import { describeError } from "../../control/errors.js";
import type { Args, CommandContext } from "../commands/context.js";
import { poolerLookups } from "../commands/pooler.js";
import { CommandError } from "../errors.js";
import type { ConfigApplier, ConfigContext } from "./applier.js";
import { changeConfig, documentAt } from "./change.js";
import type { DriftMonitor } from "./drift-monitor.js";
import { changeRequest, parseRequest, validateRequest, versionRequest } from "./messages.js";

interface ConfigNode extends ConfigContext {
  readonly applier: ConfigApplier;
  readonly drift: DriftMonitor;
}

type Handler = (node: ConfigNode, args: Args, context: CommandContext) => unknown;

const applyTimeoutMs = 5000;

const handlers: Readonly<Record<string, Handler>> = {
  configGet({ state }, args) {
    const { config } = state();
    const version = parseRequest(versionRequest, args).version ?? config?.version ?? 0;
    return { version, document: documentAt(config, version) };
  },
  configChange(node, args, context) {
    const askMember: CommandContext["askMember"] = (member, command, given) =>
      member.id !== node.selfId
        ? context.askMember(member, command, given)
        : command === "poolerLookups"
          ? poolerLookups(context)
          : handleConfigCommand(node, context, command, given);
    const isAuthenticated = node.network.isAuthenticated();
    return changeConfig({ ...context, askMember, isAuthenticated }, parseRequest(changeRequest, args));
  },
  async configValidate({ state, configuration, isServerUp, selfName, applier }, args) {
    const { document, node } = parseRequest(validateRequest, args);
    if (configuration === null || !isServerUp()) throw new CommandError("no-server", "the server is not running");
    const config = nodeConfig(parseDocument(document), node);
    const result = await configuration
      .validate(config, node === selfName ? applier.membership : null)
      .catch(serverFailed);
    if (result.objection !== null || managesFiles(state().config)) return result;
    // A cluster that was created from a backup still has the generated files of the original.
    const isClean = await configuration.isInstalled(nodeConfig({}, node)).catch(serverFailed);
    const leftover = "this replaces the parameters and rules that an earlier cluster left in the generated files";
    return isClean ? result : { ...result, warnings: [...result.warnings, leftover] };
  },
  awaitConfig: ({ applier, isServerUp }, args) =>
    isServerUp() ? applier.waitFor(parseRequest(versionRequest, args).version ?? 0, applyTimeoutMs) : null,
  publicConfig: ({ state }) => ({
    version: state().config?.version ?? 0,
    document: publicDocument(state().config?.document ?? {}),
  }),
  revisions: ({ state }) =>
    revisionsOf(state().config).map(({ version, atMs, by, summary }) => ({
      version,
      at: new Date(atMs).toISOString(),
      node: by,
      summary,
    })),
  profile: ({ drift }) => drift.profile().catch(serverFailed),
};

function serverFailed(error: unknown): never {
  throw new CommandError("no-server", describeError(error));
}

export const privilegedConfigCommands = Object.keys(handlers).filter((name) => name.startsWith("config"));

export function isConfigCommand(command: string): boolean {
  return Object.hasOwn(handlers, command);
}

/** @throws CommandError */
export async function handleConfigCommand(
  node: ConfigNode,
  context: CommandContext,
  command: string,
  args: Args,
): Promise<unknown> {
  try {
    return await handlers[command]?.(node, args, context);
  } catch (error) {
    throw error instanceof ConfigError ? new CommandError("invalid-config", error.message, error.hint, "22023") : error;
  }
}
