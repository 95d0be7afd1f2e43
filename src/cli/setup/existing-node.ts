/** `setup` on a machine that is a node already: it may have moved, missed a rotation, or been removed. */

import { X509Certificate } from "node:crypto";
import { localSocketPath } from "../../agent/adapters/local-socket.js";
import { credentialFiles, readClusterFacts } from "../../agent/adapters/provisioning/files.js";
import { findMove } from "../../agent/adapters/provisioning/place.js";
import { describeRemoval } from "../../control/diagnosis/exclusion.js";
import { joinTokenId } from "../../control/membership/join-tokens.js";
import type { NodeView } from "../../control/view/node-view.js";
import { dataMajor } from "../../postgres/formats/versions.js";
import { isDataUnusable } from "../../postgres/prepare/state.js";
import { describeCopy } from "../../storage/index.js";
import { readTextSync } from "../../storage/limited-read.js";
import { migrateNode } from "../../storage/migration/migrate.js";
import { sha256, type TokenContents } from "../../transport/join-token.js";
import { coversHost } from "../../transport/pki.js";
import { findAgent, findLastError, readView, type TargetOptions } from "../client/agent-client.js";
import { warnOfCommits } from "../client/preflight.js";
import { CliError, describeError } from "../errors.js";
import { parsePeers } from "../node/peers.js";
import { confirm, isAgreed, type Terminal } from "../output/terminal.js";
import { needsNewCredentials } from "./catch-up.js";
import { askIfRemoved, checkToken } from "./credentials.js";
import type { SetupFlags } from "./flags.js";
import type { OwnCertificates } from "./inputs.js";
import { type Plan, savePlan } from "./layout.js";
import { conditionOf, findDisplacement, isRunning, type LocalNode, readLocalNode } from "./local-node.js";
import { requireKnownPeers } from "./moved-peers.js";
import { type Edits, editWitness, moveEdits, readmissionEdits } from "./node-edits.js";
import { planCertificate } from "./own-certificate.js";
import type { Service } from "./service.js";
import { runAsServerUser } from "./steps.js";

export interface Run {
  readonly flags: SetupFlags;
  readonly token: TokenContents | null;
  readonly own: OwnCertificates;
  readonly plan: Plan;
  readonly service: Service;
  readonly terminal: Terminal;
}

export function targetOf({ role, pgdata, raftPort }: Plan): TargetOptions {
  return role === "witness" ? { socket: localSocketPath(pgdata, raftPort) } : { pgdata };
}

/** Returns null if no agent answers. */
export function readOwnView(plan: Plan): Promise<NodeView | null> {
  return findAgent(targetOf(plan))
    .then(readView)
    .catch(() => null);
}

/** Makes the node ready to start, and returns its plan. Every check comes before the token is used or the node is stopped. */
export async function updateNode(run: Run): Promise<{ plan: Plan; changed: boolean }> {
  const { flags, plan, own, token, service, terminal } = run;
  const node = await readLocalNode(plan.pgdata);
  const view = await readOwnView({ ...plan, raftPort: node.raftPort });
  await requireKnownPeers(flags.peers ?? [], [...node.peers, ...(view?.members ?? [])]);
  const isRemoved = await findRemoval(run, node, view);
  const moves = moveEdits(node, flags);
  const isMoving = Object.keys(moves).length > 0;
  const restarts = isRemoved || isMoving;
  const displacement = await findDisplacement({ ...node, port: plan.port });
  if (displacement !== null) throw new CliError("port-in-use", displacement.problem, displacement.fix);
  if (restarts) await requireRestartable(run, node, moves, isRemoved);

  if (isRemoved) terminal.print(describeReadmission(node));
  else terminal.print(`This machine is already set up as node "${plan.nodeId}".`);
  if (isMoving) terminal.print(describeMove(plan, view));
  if (isMoving && !isRemoved && view !== null) warnOfCommits(view, terminal, { stopped: [plan.nodeId] });
  const enrolls = token !== null && (isRemoved || (await needsNewCredentials(plan, token)));
  const changed = restarts || enrolls || view === null;
  if (flags.dryRun === true) return { plan, changed: changed || (await takeCertificate(run)) };
  if (restarts) await confirm(terminal, `${isRemoved ? "add" : "move"} node "${plan.nodeId}"`, flags.yes === true);

  if (enrolls) {
    await runAsServerUser({ kind: "credentials", plan, own, token });
    terminal.note(`node "${plan.nodeId}" has received the cluster's current credentials`);
  }
  const isRenewed = await takeCertificate(run);
  if (restarts) {
    const edits = { ...moves, ...(isRemoved && (await readmissionEdits(plan))) };
    await service.stop();
    if (node.isWitness) editWitness(edits);
    await runAsServerUser({ kind: "edit", plan, edits, isRemoved });
  } else if (enrolls || isRenewed) reload(run);
  const updated = enrolls ? { ...plan, tokenId: joinTokenId(sha256(token.secret)) } : plan;
  savePlan(updated);
  return { plan: updated, changed: changed || isRenewed };
}

/** Returns true if --tls-cert-file replaces the node's certificate. */
export async function takeCertificate({ flags, own, plan, terminal }: Run): Promise<boolean> {
  const update = await planCertificate(flags, own);
  if (update === null) return false;
  if (update.renewal !== null) terminal.print(`Its certificate will be replaced with "${update.source.cert}".`);
  if (flags.dryRun !== true) await runAsServerUser({ kind: "certificate", plan, ...update });
  return update.renewal !== null;
}

/** After the upstream's rotation. Waits for nothing, because nodes with different CAs cannot connect to each other. */
export async function takeUpstreamCredentials(run: Run, token: TokenContents): Promise<void> {
  const { flags, own, terminal } = run;
  const plan: Plan = { ...run.plan, role: "follower" };
  if (Object.keys(moveEdits(await readLocalNode(plan.pgdata), flags)).length > 0)
    throw new CliError("bad-usage", "--follow cannot move a node", "Change its address or ports in a separate run.");
  await checkToken(plan, own, token);
  const what = `replace the CA and passwords of node "${plan.nodeId}" with those of ${token.addresses.join(" or ")}`;
  if (!(await isAgreed(terminal, what, { yes: flags.yes === true, dryRun: flags.dryRun === true }))) return;
  await runAsServerUser({ kind: "credentials", plan, own, token });
  reload(run);
  terminal.print(`This node has the upstream's credentials. When every data node has them, run "pg_replica doctor".`);
}

/** Only the cluster knows of a removal during which the node was down. @throws CliError if a removed node cannot return */
async function findRemoval(run: Run, node: LocalNode, view: NodeView | null): Promise<boolean> {
  const { plan, own, token } = run;
  const condition = await conditionOf(node);
  const isKnown = condition?.kind === "removed";
  const mustRejoin = !isKnown && !view?.quorum && (await isRestored(run, node));
  if (isKnown && token === null) throw new CliError("removed", condition.problem, condition.fix);
  if (token === null || (!isKnown && view?.quorum)) return false;
  try {
    return ((await askIfRemoved(plan, own, token)) ?? isKnown) || mustRejoin;
  } catch (error) {
    if (error instanceof CliError && error.code === "outdated-data") throw mustClone(run, error.message);
    if (isKnown || mustRejoin) throw error;
    // A member needs no valid token to repeat the command that created it.
    return false;
  }
}

/**
 * True if the node's state comes from a backup or a snapshot. The cluster still lists such a node, and replaces that member when
 * the node registers again.
 * @throws CliError
 */
async function isRestored({ plan, token }: Run, { stateDir }: LocalNode): Promise<boolean> {
  if (token !== null && (await describeCopy(stateDir)) !== null) return true;
  const target = targetOf(plan);
  const agent = await findAgent(target).catch(() => null);
  const last = agent && (await findLastError(agent.where, target.pgdata));
  if (!last?.isRolledBack) return false;
  if (token === null) throw new CliError("removed", last.message, last.hint);
  return true;
}

function mustClone({ plan, service }: Run, why: string): CliError {
  const hint = `Run "${service.stopCommand}", move "${plan.pgdata}" aside, and repeat this command to clone the primary. The token is still valid.`;
  return new CliError("removed", `${describeRemoval(plan.nodeId)}, and cannot keep its data: ${why}`, hint);
}

async function requireRestartable(run: Run, node: LocalNode, edits: Edits, isRemoved: boolean): Promise<void> {
  const { plan, own, service } = run;
  const { isWitness, pgdata, stateDir } = node;
  if (!service.isActive() && (await isRunning(node)))
    throw new CliError("running", `node "${plan.nodeId}" is running outside its service`, "Stop it first.");
  if (isRemoved) await migrateNode(node);
  if (isRemoved && !isWitness && (dataMajor(pgdata) === null || isDataUnusable(stateDir)))
    throw mustClone(run, "a rejoin, restore or upgrade is unfinished");
  const { "pg_replica.peers": peers, "pg_replica.advertise_dsn": advertiseDsn = node.advertiseDsn } = edits;
  const left = await findMove({ ...plan, advertiseDsn, peers: peers === undefined ? node.peers : parsePeers(peers) });
  if (left !== null) throw new CliError("bad-address", left.problem, `${left.fix} Keep your other options.`);
  if ((await readClusterFacts()).issuesCertificates || (isRemoved && own.cert !== null)) return;
  const { cert, key } = credentialFiles;
  if (coversHost(new X509Certificate(readTextSync(cert)), plan.address)) return;
  const message = `this node's certificate is not valid for "${plan.address}"`;
  throw new CliError("bad-certificate", message, `Replace ${cert} and ${key} first.`);
}

function describeReadmission({ nodeId, isWitness }: LocalNode): string {
  const data = " Its data is kept, and is rewound or cloned again if it cannot follow the primary.";
  return `Node "${nodeId}" will join the cluster again, as a new member.${isWitness ? "" : data}`;
}

function describeMove({ role, nodeId, address, port, raftPort, httpPort }: Plan, view: NodeView | null): string {
  const ports = `${role === "witness" ? "" : `${port} (PostgreSQL), `}${raftPort} (Raft) and ${httpPort} (HTTP)`;
  const isPrimary = view?.primary === nodeId;
  return [
    `It will be restarted with address ${address} and ports ${ports}.`,
    ...(isPrimary ? ["It is the primary, so running transactions end and another node may take over."] : []),
    "Afterwards, update the URIs, load balancers, firewall rules and standby clusters that name it.",
  ].join("\n");
}

function reload({ service, terminal }: Run): void {
  try {
    if (service.isActive()) service.reload();
  } catch (error) {
    // systemd does not reload a node that is still in `prepare`.
    terminal.note(`warning: ${describeError(error)}; if the node does not connect, restart it`);
  }
}
