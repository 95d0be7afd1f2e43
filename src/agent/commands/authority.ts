/** The commands that reveal secrets, hand out credentials or can run programs on every node. */
import type { AgentConfig } from "../../control/types.js";
import { privilegedConfigCommands } from "../config/commands.js";
import { CommandError } from "../errors.js";

/** SQL allows these only to superusers (extension/socket_call.c), and the peer port only to authenticated callers. */
export const privilegedCommands: ReadonlySet<string> = new Set([
  ...privilegedConfigCommands,
  ...["demoteCluster", "promoteCluster", "setUpstream"],
  ...["admitPooler", "configurePooler", "revokePooler"],
  ...["createToken", "revokeToken", "signCertificate", "renewCertificate", "inheritedConfig"],
]);

/**
 * The 0.1.0 library passes on any command from a role that may execute pg_replica._call(), and the agent cannot tell that role
 * from a superuser. The library is recognized by a setting that it lacks. @throws CommandError
 */
export function requireSuperuserCheck(
  command: string,
  config: Pick<AgentConfig, "nodeId" | "httpConfigTokenFile">,
): void {
  if (config.httpConfigTokenFile !== undefined || !privilegedCommands.has(command)) return;
  const message = `node "${config.nodeId}" is still running the 0.1.0 library`;
  throw new CommandError("old-member", message, 'Finish the upgrade with "pg_replica restart --rolling".');
}
