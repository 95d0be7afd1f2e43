/** Gives a new clone its own part of the cluster configuration, so that it needs no restart after its first start. */
import { join } from "node:path";
import { nodeConfig } from "../../control/state/config.js";
import { installBeforeFirstStart } from "../../postgres/cluster-config/server-configuration.js";
import { findAgent, type TargetOptions } from "../client/agent-client.js";
import { CliError, describeError } from "../errors.js";
import type { Terminal } from "../output/terminal.js";
import { fetchConfig } from "./client.js";

type NewNode = TargetOptions & { readonly pgdata: string; readonly nodeId: string; readonly from: string };

/** These clusters cannot have replicated any parameter or rule. */
const withoutConfig = ["old-member", "not-authenticated"];

/** A failure does not waste the clone, because the node's agent installs the configuration too. */
export async function configureNewNode(node: NewNode, bindir: string, terminal: Terminal): Promise<void> {
  const { pgdata, nodeId, from } = node;
  try {
    const { version, document } = await fetchConfig(await findAgent({ ...node, host: from }));
    if (version === 0) return;
    await installBeforeFirstStart(
      { pgdata, bindir, configFile: join(pgdata, "postgresql.conf") },
      nodeConfig(document, nodeId),
    );
  } catch (error) {
    if (error instanceof CliError && withoutConfig.includes(error.code)) return;
    terminal.note(
      `warning: the cluster configuration will be installed after the first start: ${describeError(error)}`,
    );
  }
}
