/** `pg_replica leave`: turns this machine's node into an ordinary server. Repeating it continues where an earlier run stopped. */

import { statSync } from "node:fs";
import { resolve } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { credentialsDirectory } from "../../agent/adapters/provisioning/files.js";
import { bracketed } from "../../control/diagnosis/view.js";
import type { NodeView } from "../../control/view/node-view.js";
import { isServerRunning } from "../../postgres/server/postmaster.js";
import { removalCommand } from "../../storage/deletion.js";
import { requireDirectory } from "../client/agent-client.js";
import { warnOfCommits } from "../client/preflight.js";
import { CliError, exitCodes } from "../errors.js";
import { type LeavingFeature, type LeavingScope, leavingFeatures } from "../features.js";
import { findNodeBindir } from "../node/bindir.js";
import { isAgreed, type Terminal } from "../output/terminal.js";
import { isRoot } from "../privileges/root.js";
import { runSystemCommand, serverAccount } from "../setup/host.js";
import { configDirectory, witnessEnvironmentFile } from "../setup/layout.js";
import { type LocalNode, readEnvironment, readLocalNode } from "../setup/local-node.js";
import { lockMachine } from "../setup/setup.js";
import { runInChild } from "../setup/step-process.js";
import { formatRows } from "../setup/summary.js";
import { type Departure, type PlainServer, readDeparture } from "./departure.js";
import type { LeaveStep } from "./detach.js";
import { decide, giveUpMembership, requireLeavable } from "./membership.js";
import { deleteSetupFiles } from "./own-files.js";
import { describeService, planServer, startServer, stopNode } from "./services.js";
import { describeDeparture } from "./summary.js";

export interface LeaveFlags {
  readonly pgdata?: string;
  readonly bindir?: string;
  readonly pooledPort?: number;
  readonly force?: boolean;
  readonly timeout: number;
  readonly yes?: boolean;
  readonly dryRun?: boolean;
}

export async function runLeave(flags: LeaveFlags, terminal: Terminal): Promise<void> {
  process.umask(0o022);
  const { pooledPort } = flags;
  if (pooledPort !== undefined && !isRoot()) throw needsRoot();
  const node = pooledPort === undefined ? await findNode(flags) : null;
  if (node !== null) requireLeavable(node, node.service !== null);
  if (isRoot()) await lockMachine();
  const features = await leavingFeatures();
  const consent = { yes: flags.yes === true, dryRun: flags.dryRun === true };
  if (node === null || (node.nodeId === "" && readDeparture(node.pgdata) === null)) {
    // An application's host, or a node on which only this is left to do.
    const scope = { agents: node && [], pooledPort };
    const rows = {
      ...describeFeatures(features, null, scope),
      Files: node?.service && `those that setup wrote in ${configDirectory} are deleted`,
    };
    if (formatRows(rows).length === 0)
      return terminal.print("Nothing here uses pg_replica. For a node that setup did not create, add -D.");
    const heading = pooledPort === undefined ? "This machine will leave pg_replica." : "Only these proxies will leave.";
    terminal.print([heading, "", ...formatRows(rows), ""].join("\n"));
    if (!(await isAgreed(terminal, "leave pg_replica", consent))) return;
    await stopFeatures(features, scope);
    return pooledPort === undefined ? finish(node, features, terminal) : terminal.print("The proxies are removed.");
  }

  const isForced = flags.force === true;
  const planned = await decide(node, isForced);
  const server = node.isWitness ? null : planServer(node, findNodeBindir(node.pgdata, flags.bindir));
  const scope = { agents: agentsOf(node, planned.view) };
  terminal.print(describeDeparture(node, planned, server, describeFeatures(features, server, scope)));
  if (planned.agent && planned.view) warnOfCommits(planned.view, terminal, { removed: [node.nodeId] });
  if (!(await isAgreed(terminal, "leave pg_replica", consent))) return;
  const { departure, agent } = await decide(node, isForced);
  if (!isDeepStrictEqual(departure, planned.departure))
    throw new CliError("not-ready", "the cluster has changed since the plan was made", "Run this command again.");

  const timeoutMs = flags.timeout * 1000;
  if (agent !== undefined) await giveUpMembership(node, agent, timeoutMs);
  await stopFeatures(features, scope);
  if (server !== null) await replaceService(node, server, departure, timeoutMs, terminal);
  else {
    await stopNode(node);
    runSystemCommand(...removalCommand([node.stateDir, credentialsDirectory], "asked"));
  }
  finish(node, features, terminal);
}

function needsRoot(): CliError {
  return new CliError("not-root", "leave must be run as root on this machine", "Use sudo.");
}

/** The agents' HTTP addresses. They include those from pg_replica.peers, in case the cluster does not answer. */
function agentsOf({ peers, httpPort }: LocalNode, view: NodeView | null): string[] {
  const urls = [
    ...(view?.members ?? []).flatMap(({ apiUrl }) => apiUrl ?? []),
    ...peers.map(({ host }) => `http://${bracketed(host)}:${httpPort}`),
  ];
  return urls.filter((url) => URL.canParse(url)).map((url) => new URL(url).host);
}

/** @throws CliError if this user cannot change the node */
async function findNode(flags: LeaveFlags): Promise<LocalNode | null> {
  const given = flags.pgdata || readEnvironment(witnessEnvironmentFile).PG_REPLICA_STATE_DIR;
  if (!given) {
    if (isRoot()) return null;
    throw needsRoot();
  }
  const pgdata = resolve(given);
  if (flags.pgdata) await requireDirectory(pgdata);
  const node = await readLocalNode(pgdata);
  if (node.service !== null) {
    if (isRoot()) return node;
    throw needsRoot();
  }
  if (statSync(pgdata).uid === (process.geteuid?.() || serverAccount().uid)) return node;
  throw new CliError("not-writable", `leave must be run as the owner of "${pgdata}"`, "Use sudo -u.");
}

function describeFeatures(
  features: readonly LeavingFeature[],
  server: PlainServer | null,
  scope: LeavingScope,
): Record<string, string> {
  return Object.assign({}, ...features.map((feature) => feature.describe(server, server?.fileDirectory ?? "", scope)));
}

async function stopFeatures(features: readonly LeavingFeature[], scope: LeavingScope): Promise<void> {
  for (const feature of features) await feature.stop?.(scope);
}

async function replaceService(
  node: LocalNode,
  server: PlainServer,
  departure: Departure,
  timeoutMs: number,
  terminal: Terminal,
): Promise<void> {
  const step = (phase: LeaveStep["phase"]) =>
    runInChild("leave-step", { phase, server, departure } satisfies LeaveStep);
  if (node.nodeId !== "") {
    await step("record");
    terminal.note(`stopping node "${node.nodeId}"`);
    await stopNode(node);
    if (isServerRunning(node.pgdata)) {
      const hint = "Stop and disable its service, and run this command again.";
      throw new CliError("running", "the server is not run by pg_replica's own service", hint, exitCodes.failed);
    }
  }
  if (!isServerRunning(node.pgdata)) await step("detach");
  terminal.note("starting the server without pg_replica");
  await startServer(server, timeoutMs);
  await step("clean");
  terminal.print(`The ${departure.role} is running without pg_replica (${describeService(server)}).`);
}

/**
 * Deletes the files of `setup`, and reports the result. This comes last, because a repeated run finds the node through
 * them.
 */
function finish(node: LocalNode | null, features: readonly LeavingFeature[], terminal: Terminal): void {
  if (node?.service) deleteSetupFiles(node.isWitness);
  const remains = features.flatMap((feature) => feature.describeRemains?.() ?? []);
  const done = remains.length === 0 ? "pg_replica, and you can remove its package" : "its cluster";
  terminal.print([`This machine has left ${done}.`, ...remains].join("\n"));
}
