/** `confirm-copy`: makes a cloned machine or disk a cluster of its own. */
import { existsSync, statSync } from "node:fs";
import { resolve } from "node:path";
import { advertisedHost, findCopy } from "../../agent/adapters/location.js";
import { readOriginals } from "../../postgres/directory/originals.js";
import { describeCopy } from "../../storage/index.js";
import { detachingFile } from "../../storage/location.js";
import { isCertifiableHost } from "../../transport/pki.js";
import { requireDirectory } from "../client/agent-client.js";
import { CliError } from "../errors.js";
import { findNodeBindir } from "../node/bindir.js";
import { isAgreed, type Terminal } from "../output/terminal.js";
import { createClusterFromCopy, requireUsableCopy } from "../setup/cluster-from-copy.js";
import { defaultAddress, requireOwnAddress } from "../setup/host.js";
import { readPlan, savePlan } from "../setup/layout.js";
import { type LocalNode, readLocalNode } from "../setup/local-node.js";
import { runSetup } from "../setup/setup.js";
import { runAsServerUser } from "../setup/steps.js";

export interface ConfirmCopyFlags {
  readonly pgdata?: string;
  readonly bindir?: string;
  readonly address?: string;
  readonly force?: boolean;
  readonly yes?: boolean;
  readonly dryRun?: boolean;
}

const startTimeoutSeconds = 120;

export async function runConfirmCopy(flags: ConfirmCopyFlags, terminal: Terminal): Promise<void> {
  const node = await readDataNode(flags);
  const { nodeId, pgdata, service } = node;
  const isElsewhere = (await findCopy(node)) !== null;
  if (!isElsewhere && (await describeCopy(node.stateDir)) === null && flags.force !== true) {
    if (readOriginals(pgdata).length > 0)
      return terminal.print(`node "${nodeId}" has already left its original; for a further copy, add --force`);
    const hint = "Check that this is the right machine. If it is a copy, add --force.";
    throw new CliError("is-node", `node "${nodeId}" appears to be the original, not a copy`, hint);
  }
  await requireUsableCopy(node);
  const address = flags.address ?? (await defaultAddress([]));
  if (!isCertifiableHost(address) || (isElsewhere && !isResumed(node) && address === advertisedHost(node)))
    throw new CliError(
      "bad-address",
      `cannot use address "${address}"`,
      "Give the copy's own IP address or host name.",
    );
  if (service !== null) await requireOwnAddress(address);
  const next = { nodeId, address, bindir: findNodeBindir(pgdata, flags.bindir) };

  terminal.print(`This copy of node "${nodeId}" becomes the only node of a new cluster at ${address}.`);
  terminal.print("It gets new credentials. Its archiving, backups, hooks, subscriptions and pg_cron are turned off.");
  terminal.print("Users' passwords, foreign servers and other schedulers stay as they are.");
  const consent = { yes: flags.yes === true, dryRun: flags.dryRun === true };
  if (!(await isAgreed(terminal, "make this copy a cluster of its own", consent))) return;
  const saved = service && readPlan();
  if (service === null || saved === null) {
    await createClusterFromCopy(node, next, terminal);
    return terminal.print(`done; start node "${nodeId}"`);
  }
  await service.stop();
  const plan = { ...saved, role: "first", address, tokenId: undefined } as const;
  savePlan(plan);
  await runAsServerUser({ kind: "copy", plan: { ...plan, ...next } });
  await runSetup({ timeout: startTimeoutSeconds, yes: true }, terminal);
}

const isResumed = ({ stateDir }: LocalNode) => existsSync(detachingFile(stateDir));

async function readDataNode(flags: ConfirmCopyFlags): Promise<LocalNode> {
  const hint = "Use -D on the copy of a data node. A copy of a witness has nothing to keep.";
  if (flags.pgdata === undefined) throw new CliError("bad-usage", "no data directory was specified", hint);
  const pgdata = resolve(flags.pgdata);
  await requireDirectory(pgdata);
  const node = await readLocalNode(pgdata);
  if (node.isWitness || node.nodeId === "" || !existsSync(node.stateDir))
    throw new CliError("no-node", `"${pgdata}" does not belong to a data node`, hint);
  if (process.geteuid?.() === (node.service === null ? statSync(pgdata).uid : 0)) return node;
  const user = node.service === null ? `the owner of "${pgdata}"` : "root";
  throw new CliError("not-writable", `confirm-copy must be run as ${user}`, "Use sudo.");
}
