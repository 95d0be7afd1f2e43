/** `setup` on a node that began with `init`, `join` or `witness` and has been secured. Its settings and service are the operator's. */

import { existsSync } from "node:fs";
import { join } from "node:path";
import {
  credentialsDirectory,
  readManualNode,
  secureHint,
  securingFile,
  securingUnfinished,
} from "../../agent/adapters/provisioning/files.js";
import { readMeta } from "../../storage/index.js";
import type { TokenContents } from "../../transport/join-token.js";
import { CliError } from "../errors.js";
import { isAgreed, type Terminal } from "../output/terminal.js";
import { askIfRemoved } from "./credentials.js";
import type { SetupFlags } from "./flags.js";
import { readOwnCertificates } from "./inputs.js";
import type { CredentialsPlan } from "./layout.js";
import { readLocalNode } from "./local-node.js";
import { startOverHint } from "./plan.js";
import type { SetupResult } from "./result.js";
import { runAsServerUser } from "./steps.js";

const otherOptions = [
  "follow",
  "adopt",
  "nodeId",
  "address",
  "port",
  "raftPort",
  "httpPort",
  "set",
  "proxies",
] as const;

/** Fetches the current credentials. Returns null if there is no such node, or if it has lost its data and joins as a new one. */
export async function updateManualNode(
  flags: SetupFlags,
  token: TokenContents | null,
  terminal: Terminal,
): Promise<SetupResult | null> {
  const recorded = readManualNode();
  if (recorded === null) return null;
  const { pgdata, isWitness } = recorded;
  const isLost = !(isWitness ? [""] : ["PG_VERSION", "pg_replica"]).some((name) => existsSync(join(pgdata, name)));
  if (isLost && token !== null) return null;
  if (token === null || otherOptions.some((name) => flags[name] !== undefined)) {
    throw new CliError(
      "is-node",
      `"${credentialsDirectory}" belongs to node "${recorded.nodeId}", which setup did not create`,
      `To fetch its credentials, give only --join. To move it, see "Addresses and identity" in docs/operating/nodes.md. ${startOverHint}`,
    );
  }
  if (existsSync(securingFile)) throw new CliError("is-node", securingUnfinished, `${secureHint} ${startOverHint}`);

  const node = isWitness ? null : await readLocalNode(pgdata);
  const stateDir = node?.stateDir ?? pgdata;
  const meta = await readMeta(stateDir);
  const nodeId = node?.nodeId || meta?.nodeName || recorded.nodeId;
  const plan: CredentialsPlan = {
    nodeId,
    pgdata,
    // The data directory tells the version.
    bindir: "",
    role: isWitness ? "witness" : "standby",
    address: node?.peers.find(({ name }) => name === nodeId)?.host ?? recorded.host,
    isCreated: Boolean(meta?.clusterId),
    // Without an identity, only its database shows that the node belongs to the token's cluster.
    adopt: !isWitness && !meta?.clusterId,
  };
  const own = await readOwnCertificates(flags, plan);
  const isRemoved = await askIfRemoved(plan, own, token);
  const options = { yes: flags.yes === true, dryRun: flags.dryRun === true };
  if (!(await isAgreed(terminal, `fetch the current credentials for node "${nodeId}"`, options)))
    return { changed: true, node: nodeId };
  await runAsServerUser({ kind: "credentials", plan, own, token });
  const next = isRemoved
    ? `It was removed, so stop it, move "${stateDir}" aside and start it.`
    : "Start it, or reload it if it is running.";
  terminal.print(`Node "${nodeId}" has the cluster's current credentials. ${next}`);
  return { changed: true, node: nodeId };
}
