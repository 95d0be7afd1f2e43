import { localSocketPath } from "../../agent/adapters/local-socket.js";
import { findCopy } from "../../agent/adapters/location.js";
import { activeOperation, operationName } from "../../control/operations/progress.js";
import type { NodeView } from "../../control/view/node-view.js";
import { electionHint, whyNoQuorum } from "../../control/view/progress.js";
import { withParameters } from "../../postgres/client/conninfo.js";
import { isDataUnusable } from "../../postgres/prepare/state.js";
import { isServerRunning } from "../../postgres/server/postmaster.js";
import { removeFileDurably } from "../../storage/durable-file.js";
import { lockStateDir, readMeta, readSuperseded } from "../../storage/index.js";
import { migrateNode } from "../../storage/migration/migrate.js";
import { isNotedAsRemoved } from "../../storage/removal.js";
import { type AgentClient, findAgent, readInformedView } from "../client/agent-client.js";
import { dryRun } from "../client/preflight.js";
import { waitUntil } from "../client/wait-until.js";
import { CliError, exitCodeOf, exitCodes } from "../errors.js";
import { readState } from "../manage/force-quorum.js";
import { holdsServer } from "../node/preconditions.js";
import type { LocalNode } from "../setup/local-node.js";
import { type Departure, departureFile, readDeparture } from "./departure.js";

export interface Decision {
  readonly departure: Departure;
  /** The cluster, if it has answered. */
  readonly view: NodeView | null;
  /** Present if the node has yet to be removed from the cluster. */
  readonly agent?: AgentClient;
}

const agentTimeoutMs = 5000;

/** @param isForced leaves without the cluster's agreement, and therefore never as a writable server @throws CliError */
export async function decide(node: LocalNode, isForced: boolean): Promise<Decision> {
  const { nodeId, pgdata, stateDir, isWitness } = node;
  const recorded = isWitness ? null : readDeparture(pgdata);
  if (recorded !== null && nodeId === "") return { departure: recorded, view: null };
  if (!isWitness) await requireUsableData(node);
  if (recorded !== null && !isServerRunning(pgdata)) return { departure: recorded, view: null };
  const target = isWitness ? { socket: localSocketPath(stateDir, node.raftPort) } : { pgdata };
  // Ignore the agent of a stopped server. It outlives the server only briefly, and might exit during the removal.
  const agent = isWitness || isServerRunning(pgdata) ? await findAgent(target).catch(() => null) : null;
  const unlessRefused = (error: unknown) =>
    isForced || exitCodeOf(error) !== exitCodes.refused ? null : Promise.reject(error);
  const view = agent && (await readInformedView(agent).catch(unlessRefused));
  const login = node.advertiseDsn;
  const upstream = (view && upstreamOf(node, view)) ?? recorded?.upstream ?? null;
  const readOnly = { role: isWitness ? "witness" : "standby", upstream, login } as const;
  if (isNotedAsRemoved(stateDir) || (await readSuperseded(stateDir)) !== null) return { departure: readOnly, view };
  if (agent === null || !view?.quorum) {
    if (isForced || (isWitness && (await readMeta(stateDir)) === null)) return { departure: readOnly, view };
    const problem = agent === null ? "is not running" : view === null ? "does not answer" : whyNoQuorum(view);
    const remedy = (view && electionHint(view)) ?? "Bring it and its cluster back first.";
    throw new CliError(
      "not-ready",
      `node "${nodeId}" ${problem}`,
      `${remedy} To leave without the cluster's agreement, as a read-only server, add --force.`,
    );
  }
  const operation = activeOperation(view);
  if (operation !== undefined)
    throw new CliError("not-ready", `${operationName(operation)} is running`, "Wait for it to end, or cancel it.");
  const others = view.members.filter(({ id }) => id !== view.self.id).map(({ name }) => name);
  if (others.length === 0 && view.self.writable) return { departure: { role: "primary", upstream: null, login }, view };
  if (leaderOf(view) === nodeId && others.length > 0) {
    throw new CliError(
      "is-primary",
      `node "${nodeId}" is the ${view.standbyCluster ? "leader" : "primary"}, and must leave last`,
      `Run "pg_replica leave" on ${others.join(" and ")} first. For a node that is gone, run "pg_replica remove NODE" here.`,
    );
  }
  if (others.length === 0) {
    if (view.standbyCluster || isForced) return { departure: readOnly, view };
    const hint = 'See "pg_replica explain". To leave as a read-only server, add --force.';
    throw new CliError("not-ready", `node "${nodeId}" is the last member, but does not accept writes`, hint);
  }
  if (!isWitness && view.self.state !== "streaming" && !isForced) {
    const hint = "Wait until it streams. To leave with the data that it has now, add --force.";
    throw new CliError("not-ready", `node "${nodeId}" is ${view.self.state}`, hint);
  }
  await dryRun(agent, "remove", { node: nodeId });
  return { departure: readOnly, view, agent };
}

export function leaderOf(view: NodeView): string | null {
  return view.standbyCluster?.leader ?? view.primary;
}

function upstreamOf({ nodeId, settings }: LocalNode, view: NodeView): string | null {
  const leader = view.members.findLast(({ name }) => name === leaderOf(view) && name !== nodeId);
  if (leader === undefined) return null;
  const user = settings.get("pg_replica.replication_user");
  return withParameters(leader.dsn, { ...(user && { user }), application_name: nodeId, target_session_attrs: null });
}

/**
 * @throws CliError if `leave` would delete the files of a node that it cannot stop, or mistake a node whose volume is
 * not mounted for one that has left
 */
export function requireLeavable(node: Pick<LocalNode, "pgdata" | "isWitness">, isSetUp: boolean): void {
  if (node.isWitness && !isSetUp) {
    const hint = 'Run "pg_replica remove NODE", and then stop and disable its service.';
    throw new CliError("bad-usage", "this witness was not created by setup", hint);
  }
  if (!node.isWitness && isSetUp && !holdsServer(node.pgdata)) throw noUsableData(node.pgdata);
}

/** @throws CliError unless plain PostgreSQL could start the data directory without harm */
export async function requireUsableData(node: LocalNode): Promise<void> {
  const { pgdata, stateDir } = node;
  const copy = await findCopy(node).catch(() => null);
  if (copy !== null) throw new CliError("not-ready", copy.problem, copy.fix);
  await migrateNode(node);
  if (holdsServer(pgdata) && !isDataUnusable(stateDir)) return;
  throw noUsableData(pgdata);
}

function noUsableData(pgdata: string): CliError {
  return new CliError(
    "half-rejoined",
    `"${pgdata}" is empty, or a rejoin, restore or upgrade has not finished there`,
    'Let the node finish that first. To discard the node instead, see "Starting over" in docs/setup/install.md.',
  );
}

/** Returns once the cluster no longer needs the node. @throws CliError */
export async function giveUpMembership(
  { nodeId, stateDir }: LocalNode,
  agent: AgentClient,
  deadlineMs: number,
): Promise<void> {
  const failures: unknown[] = [];
  // Use the answer only to detect a refusal, because a removed node may never learn that its request was committed.
  agent.call("remove", { node: nodeId }).catch((error: unknown) => failures.push(error));
  const refusal = () => failures.find((error) => exitCodeOf(error) === exitCodes.refused);
  await waitUntil(deadlineMs, 100, () => isNotedAsRemoved(stateDir) || refusal() !== undefined);
  if (isNotedAsRemoved(stateDir)) return;
  const message = `node "${nodeId}" was not removed within ${deadlineMs / 1000} s`;
  const hint = 'Commits may still need it. See "pg_replica list" on the primary, and run this command again.';
  throw refusal() ?? new CliError("timeout", message, hint, exitCodes.failed);
}

/**
 * Waits until the stopped node's agent has ended. The cluster may have changed since the decision was made, so the Raft log
 * has the last word on whether the server may be writable.
 * @throws CliError
 */
export async function confirmDecision({ nodeId, pgdata, stateDir }: LocalNode, { role }: Departure): Promise<void> {
  const meta = await readMeta(stateDir);
  if (meta === null) return;
  const lock = await lockStateDir(stateDir, agentTimeoutMs);
  try {
    if (role !== "primary") return;
    const { members, promotions } = (await readState(stateDir)).state;
    const holder = promotions.findLast(({ forkLsn }) => forkLsn !== null)?.holder;
    if (holder === meta.raftId && members.every(({ id }) => id === meta.raftId)) return;
    removeFileDurably(departureFile(pgdata));
    const message = `node "${nodeId}" is no longer the primary and the last member of its cluster`;
    throw new CliError("not-ready", message, "Start the node, and run this command again.");
  } finally {
    await lock.release();
  }
}
