/**
 * The commands that change a cluster's role or upstream. They make every node connect to a server or run a program of the
 * caller's choice, so they need the same authority as a change of the configuration.
 */

import * as v from "valibot";
import { defaultCandidate, mostAdvanced, walEndOf } from "../../control/failover/standby-leader.js";
import { describeLoss } from "../../control/standby-cluster/consent.js";
import { isOnHistory } from "../../control/standby-cluster/history.js";
import { beganAt, offersTo } from "../../control/standby-cluster/offer.js";
import {
  chooseSource,
  describeAnswer,
  judgePromotion,
  type RemoteRole,
  type RemoteServer,
  whyMayBeWritable,
  whyUnfit,
} from "../../control/standby-cluster/upstream.js";
import type { ControlState } from "../../control/state/control-state.js";
import type { CommandBody } from "../../control/state/entries.js";
import { describeUpstreamLoss } from "../../control/state/history-texts.js";
import type { Member } from "../../control/state/member.js";
import { currentHolder, memberById, nodeName, promotionOf } from "../../control/state/queries.js";
import type { Upstream } from "../../control/state/standby.js";
import { differenceOf } from "../../control/values/findings.js";
import type { Lsn } from "../../control/values/lsn.js";
import { lsnDifference } from "../../control/values/lsn.js";
import type { Token } from "../../control/values/token.js";
import { newerToken } from "../../control/values/token.js";
import { requiresTls } from "../../postgres/client/conninfo.js";
import { lacksTls, withRemoteTls } from "../../postgres/client/required-tls.js";
import type { ServerObservation } from "../../postgres/observation.js";
import { upstreamDsn, upstreamProblem } from "../../postgres/standby-cluster/input.js";
import type { UpstreamAccess } from "../../postgres/standby-cluster/types.js";
import type { LocalServer } from "../../postgres/types.js";
import type { NodeContext } from "../context.js";
import type { Network } from "../environment.js";
import { CommandError } from "../errors.js";
import { command } from "../requests/command.js";
import {
  accepted,
  type CommandContext,
  namedMember,
  requireCandidate,
  requireNoOperation,
  requirePrimary,
  resolveTarget,
} from "../requests/context.js";
import { checkedByHandler, flag, nodeArg, outline } from "../requests/schemas.js";
import { sleep } from "../runtime/clock.js";
import { type AskArchive, archiveRequest, requireArchiveFetched } from "../standby-cluster/archive.js";
import { compareWith, type Survey, survey } from "../standby-cluster/compare.js";
import { withSlot } from "../standby-cluster/promotion-slot.js";
import { predictOutcome } from "./dry-run.js";
import { requireSteady } from "./node.js";
import { requireRestartable } from "./preflight.js";
import { drainArgs, drainOptions } from "./switchover.js";
import { findUnloggedData } from "./unlogged.js";

export interface StandbyNode extends Pick<NodeContext, "gossip"> {
  readonly server: Pick<LocalServer, "observe" | "upstreamAccess">;
  readonly network: Pick<Network, "isAuthenticated">;
  readonly readiness?: { readonly probes: { readonly archive?: AskArchive } | null };
}

/** What a command has done, or in a dry run would do. */
export interface RoleChange {
  /** The token that the command replaces. */
  readonly from: Token;
  /** False if the operator has accepted a loss. */
  readonly lossless: boolean;
  /** A lower bound, or null if it is unknown. */
  readonly lostBytes: number | null;
  readonly node: string | null;
  /** The position at which a promotion continues. */
  readonly lsn: Lsn | null;
  readonly warnings: readonly string[];
}

const roleChange = outline<RoleChange>(v.object({ lossless: v.boolean(), warnings: v.array(v.string()) }));

const changeArgs = v.object({
  /** The token that the caller's dry run returned, if any. */
  from: checkedByHandler<Token>(),
  dry_run: flag,
});
const upstreamArgs = v.object({
  ...changeArgs.entries,
  upstream: checkedByHandler<string | null>(),
  slot: checkedByHandler<string | null>(),
  restore_command: checkedByHandler<string | null>(),
});
const demoteArgs = v.object({ ...upstreamArgs.entries, allow_data_loss: flag, ...drainArgs });
const promoteArgs = v.object({ ...changeArgs.entries, target: nodeArg, allow_data_loss: flag, force: flag });

type ChangeArgs = v.InferOutput<typeof changeArgs>;
type UpstreamArgs = v.InferOutput<typeof upstreamArgs>;
type DemoteArgs = v.InferOutput<typeof demoteArgs>;
type PromoteArgs = v.InferOutput<typeof promoteArgs>;

export const demoteCluster = command({
  args: demoteArgs,
  result: roleChange,
  permission: "admin",
  runsOn: "receiver",
  run: demote,
});

/** The receiver chooses the candidate, and passes the command on to it. */
export const promoteCluster = command({
  args: promoteArgs,
  result: roleChange,
  permission: "admin",
  runsOn: "receiver",
  run: promote,
});

export const setUpstream = command({
  args: upstreamArgs,
  result: roleChange,
  permission: "admin",
  runsOn: "receiver",
  run: changeUpstream,
});

const nothingLost = { lossless: true, lostBytes: 0, node: null, lsn: null };

async function demote(context: CommandContext, args: DemoteArgs, node: StandbyNode): Promise<RoleChange> {
  requireNoOperation(context);
  const state = context.state();
  const from = requireToken(state, args);
  if (state.standby !== undefined) {
    throw new CommandError(
      "standby-cluster",
      "this is already a standby cluster",
      'Use "pg_replica set-upstream" to change what it follows.',
    );
  }
  const upstream = readUpstream(node, context, args);
  if (upstream.dsn === null)
    throw badUpstream("a demotion requires --upstream", "Name the servers of the cluster that takes over.");
  const { servers, failures } = await inspectUpstream(node, state, upstream);
  const primary = chooseSource(state, servers);
  const { slots: recorded = [], native = [] } = state.slots ?? {};
  const slots = [...recorded.filter(({ logical }) => logical).map(({ name }) => name), ...native];
  const warnings = slots.length === 0 ? [] : [`these logical replication slots will be dropped: ${slots.join(", ")}`];
  warnings.push(...failures.map((failure) => `could not use the server at ${failure}`));
  const lostSlots = slots.length === 0 ? "" : `The demotion loses these replication slots: ${slots.join(", ")}.`;
  if (primary?.isWritable) {
    if (args.allow_data_loss !== true) {
      const message = `the upstream already has a primary at ${primary.name}, so this cluster's own later commits would be discarded`;
      throw new CommandError("data-loss", message, "Save any data that you need, then add --allow-data-loss.");
    }
    const text = `An operator demoted this cluster to follow ${primary.name}, discarding any commits that it lacks.${lostSlots && ` ${lostSlots}`}`;
    await submit(context, args, { type: "setUpstream", from, upstream, discardsHistory: true, text });
    return { ...nothingLost, from, lossless: false, lostBytes: null, warnings };
  }
  requireSteady(state);
  if (!(await context.primaryHealthy())) {
    const hint =
      'Wait for a primary, or run "pg_replica promote-cluster --allow-data-loss" on the other cluster first.';
    throw new CommandError("no-primary", "there is no healthy primary to demote", hint);
  }
  const successor = successorAmong(servers, promotionOf(state, from)?.timeline ?? null);
  const holder = nodeName(state, currentHolder(state) ?? 0);
  await requireRestartable(context, namedMember(context, holder));
  const unlogged = await findUnloggedData(context);
  if (unlogged !== null) warnings.push(unlogged.warning.replace(/^warning: /, ""));
  const successorToken = servers.map(({ cluster }) => cluster?.token ?? null).reduce(newerToken, null);
  const body = { type: "demoteCluster", from, upstream, successor, ...drainOptions(args) } as const;
  await submit(context, args, { ...body, ...(successorToken && { successorToken }) });
  if (lostSlots && args.dry_run !== true) void context.submit({ type: "notice", text: lostSlots });
  return { ...nothingLost, from, node: holder, warnings };
}

/** Returns the ID of the standby cluster that these servers belong to, if it streams on `timeline` and could be promoted. */
function successorAmong(servers: readonly RemoteServer[], timeline: number | null): string {
  const roles = servers.flatMap(({ cluster }) => cluster ?? []);
  const [role] = roles;
  if (role === undefined || roles.some((other) => other.role !== "standby" || other.clusterId !== role.clusterId)) {
    const hint =
      'Name the nodes of one standby cluster. After an upgrade, run "ALTER EXTENSION pg_replica UPDATE" first.';
    throw badUpstream("the upstream is neither a writable primary nor a pg_replica standby cluster", hint);
  }
  const following = roles.filter(
    ({ standbyLeader }) => standbyLeader?.streaming && standbyLeader.timeline === timeline,
  );
  if (following.some(({ whyNotPromotable }) => whyNotPromotable === undefined)) return role.clusterId;
  const why = following[0]?.whyNotPromotable;
  throw new CommandError(
    "not-ready",
    `cluster ${role.clusterId} ${why ? `could not be promoted: ${why}` : "is not streaming from this primary"}`,
    'Run "pg_replica doctor" on that cluster.',
  );
}

async function changeUpstream(context: CommandContext, args: UpstreamArgs, node: StandbyNode): Promise<RoleChange> {
  const state = context.state();
  const from = requireToken(state, args);
  const standby = requireStandby(state);
  const before = standby.upstream;
  const upstream = readUpstream(node, context, args);
  const seen = await node.server.observe();
  const { servers } = await inspectUpstream(node, state, upstream);
  const names = servers.map(({ name }) => name);
  const primary = servers.find(({ isWritable }) => isWritable);
  const loss = primary ? await lossBy(context, node, seen, primary) : null;
  const text = `An operator changed the upstream to ${names.join(", ") || "an archive"}${loss ? `, discarding ${loss}` : ""}.`;
  // Keep the token with which this became a standby cluster. One that was never promoted has used no offer, and need not
  // prove that. After an offer of its own, the field marks the operator's consent.
  const kept = state.termOffset === undefined && standby.handedOver === undefined ? {} : { began: beganAt(standby) };
  await submit(context, args, { type: "setUpstream", from, upstream, discardsHistory: false, text, ...kept });
  const isSlotLeft = before.dsn !== null && (before.dsn !== upstream.dsn || before.slot !== upstream.slot);
  const warnings = isSlotLeft ? [leftSlot(before)] : [];
  if (loss !== null) warnings.push(`following this upstream discards ${loss}`);
  if (servers.length > 0 && primary === undefined)
    warnings.push("the upstream has no primary to compare with; any commits that its next one lacks will be discarded");
  return { ...nothingLost, ...(loss !== null && { lossless: false, lostBytes: null }), from, warnings };
}

/** Names what the cluster would discard to follow `primary`. Only this node's WAL can be compared. */
async function lossBy(
  { state, selfId, clock }: CommandContext,
  node: StandbyNode,
  { timeline, replayLsn: lsn }: ServerObservation,
  primary: RemoteServer,
): Promise<string | null> {
  const unknown = "any commits that it lacks";
  if (!timeline || !lsn) return unknown;
  const own = await compareWith(requireAccess(node), { timeline, lsn }, primary).then(describeLoss, () => unknown);
  const others = state().members.flatMap(({ id, name }) => {
    const end = id === selfId ? null : walEndOf({ state: state(), gossip: node.gossip, now: clock.now() }, id);
    if (end === null || (own !== null && end.lsn === lsn)) return [];
    const hasDiverged = node.gossip.get(id)?.gossip.diverged || !isOnHistory(end, primary.history);
    return hasDiverged ? `the last commits of ${name}, up to ${end.lsn}` : [];
  });
  return [...(own === null ? [] : [own]), ...others].join(", and ") || null;
}

/** Runs on the node that becomes the primary, because the proof concerns that node's data. */
async function promote(context: CommandContext, args: PromoteArgs, node: StandbyNode): Promise<RoleChange> {
  const state = context.state();
  const from = requireToken(state, args);
  const { upstream, leader, handedOver } = requireStandby(state);
  const candidate = await chooseCandidate(node, context, args, upstream);
  if (candidate.id !== context.selfId) {
    return (await context.askMember(candidate, "promoteCluster", { ...args, target: candidate.name })) as RoleChange;
  }
  const asked = await survey(upstream.dsn, requireAccess(node).askRole);
  const { servers, failures } = asked;
  const seen = await node.server.observe();
  const { timeline, replayLsn: lsn, markerToken: marker } = seen;
  if (!seen.reachable || timeline === null || lsn === null) {
    throw new CommandError(
      "no-server",
      `the server of node "${candidate.name}" does not accept connections`,
      "Name another node with --candidate.",
    );
  }
  const proof = judgePromotion(state, { timeline, lsn, marker }, servers);
  if (proof.kind === "writable") {
    throw new CommandError(
      "upstream-writable",
      proof.why,
      'Run "pg_replica demote-cluster" on the upstream first, or stop it.',
    );
  }
  const planned = proof.kind === "proven";
  if (!planned && args.allow_data_loss !== true) {
    if (proof.kind === "replaying")
      throw new CommandError("replaying", proof.why, 'Try again, or see "pg_replica doctor".');
    const hint =
      'Run "pg_replica demote-cluster" on the upstream. If it is lost, make sure that it stays down and add --allow-data-loss.';
    if (proof.kind === "upstream-silent") throw new CommandError("upstream-silent", proof.why, hint);
    throw new CommandError("not-fenced", [proof.why, ...failures].join("; "), hint);
  }
  const doubts = planned || args.force === true ? [] : await requireUpstreamLost(context, node, asked, seen);
  const heard = walEndOf({ state, gossip: node.gossip, now: context.clock.now() }, candidate.id)?.lsn ?? lsn;
  const end = lsnDifference(heard, lsn) > 0 ? heard : lsn;
  const offered = offersTo(state, servers)[0]?.lsn;
  const known = offered ?? node.gossip.get(leader ?? 0)?.gossip.upstreamLsn ?? handedOver?.lsn;
  // Report an unknown loss (null) instead of zero, because the upstream may have written more than it has reported.
  const lostBytes = planned ? 0 : Math.max(0, lsnDifference(known ?? end, end)) || null;
  const loss = describeUpstreamLoss(end, lostBytes);
  const text = planned
    ? `Node ${candidate.name} is promoted because cluster ${proof.from} has handed over at ${lsn}.`
    : `Node ${candidate.name} is promoted at an operator's request, although ${proof.why}: ${loss}.`;
  const fact = { kind: planned ? "plannedSwap" : "upstreamLoss" } as const;
  const body = { from, node: candidate.id, marker, timeline, lsn, planned, text, fact };
  const commit = () => submit(context, args, { type: "promoteCluster", ...body });
  if (planned && args.dry_run !== true) await withSlot(context, requireAccess(node), candidate, proof.slot, commit);
  else await commit();
  const warnings = planned
    ? []
    : [
        ...answersIn(asked).map((answer) => `upstream server ${answer}`),
        ...doubts,
        loss,
        "nothing prevents the upstream from accepting writes again; keep clients away from it until it is demoted",
        "any subscriptions are disabled, because they would skip the lost rows; copy their tables again, or accept the gap with ALTER SUBSCRIPTION ... ENABLE",
      ];
  return { from, lossless: planned, lostBytes, node: candidate.name, lsn: planned ? lsn : end, warnings };
}

function answersIn({ servers, failures }: Survey<RemoteRole>): string[] {
  return [...servers.map(describeAnswer), ...failures];
}

/** How long to watch a WAL receiver whose source does not answer. It stays connected to a lost host until its timeout. */
const arrivalMs = 1000;

/** @returns warnings @throws CommandError if the upstream may accept writes, or can still supply WAL */
async function requireUpstreamLost(
  context: CommandContext,
  node: StandbyNode,
  asked: Survey<RemoteRole>,
  seen: ServerObservation,
): Promise<string[]> {
  const { clock, selfId } = context;
  const standby = requireStandby(context.state());
  let why = whyMayBeWritable(asked.servers, asked.refusing);
  const isConnected = node.gossip.get(standby.leader ?? 0)?.gossip.state === "streaming";
  if (why === null && isConnected && seen.receiver && asked.failures.length > 0) {
    await sleep(clock, arrivalMs);
    if ((await node.server.observe()).receiveLsn !== seen.receiveLsn) why = "WAL is still arriving from the upstream";
  }
  if (why !== null) {
    const hint = "Demote or stop the upstream. If you are sure that it cannot accept writes, add --force.";
    throw new CommandError("upstream-writable", `${why} (${answersIn(asked).join("; ")})`, hint);
  }
  const ask = node.readiness?.probes?.archive;
  const request = node.network.isAuthenticated() ? archiveRequest(standby, selfId, seen) : null;
  return ask && request ? requireArchiveFetched(clock, ask, request) : [];
}

async function chooseCandidate(
  node: StandbyNode,
  context: CommandContext,
  args: PromoteArgs,
  { dsn }: Upstream,
): Promise<Member> {
  const state = context.state();
  const target = resolveTarget(state, args.target);
  requireCandidate(state, null, target);
  const named = memberById(state, target ?? 0);
  if (named !== undefined) return named;
  const choose = (handedOverOn: number | null) =>
    defaultCandidate({ state: context.state(), gossip: node.gossip, now: context.clock.now() }, handedOverOn);
  let { best, conflict } = choose(null);
  // Ask the other site only if its answer can change the choice, because clients are waiting.
  if (conflict !== null) {
    const { servers } = await survey(dsn, requireAccess(node).askRole);
    ({ best, conflict } = choose(offersTo(state, servers)[0]?.timeline ?? null));
  }
  if (best === undefined)
    throw new CommandError("no-candidate", "no node that may be promoted is running", "See pg_replica list.");
  if (conflict === null || args.allow_data_loss !== true) return best;
  const hint = "Name the node whose data should be kept with --candidate.";
  throw new CommandError("no-candidate", `the nodes may have different histories: ${conflict}`, hint);
}

/** Handles `failover` and `switchover` in a standby cluster. */
export async function moveStandbyLeader(
  { gossip }: StandbyNode,
  context: CommandContext,
  args: Pick<PromoteArgs, "target" | "from" | "dry_run"> & { readonly planned?: boolean | undefined },
): Promise<string> {
  const state = context.state();
  const { leader } = requireStandby(state);
  requirePrimary(args.from, memberById(state, leader ?? 0)?.name);
  const target = resolveTarget(state, args.target);
  if (target !== null && target === leader) {
    throw new CommandError(
      "is-primary",
      `${nodeName(state, target)} is already the standby leader`,
      "Name another node.",
      "22023",
    );
  }
  requireCandidate(state, leader, target);
  const input = { state, gossip, now: context.clock.now() };
  const differs = (id: number) => gossip.get(id)?.gossip.facts?.differs;
  const agreeing = { ...input, gossip: new Map([...gossip].filter(([id]) => !differs(id))) };
  const best =
    target === null ? (mostAdvanced(agreeing, leader) ?? mostAdvanced(input, leader)) : memberById(state, target);
  if (best === undefined || walEndOf(input, best.id) === null) {
    const message =
      target === null ? "no other node is running" : `the server of node "${nodeName(state, target)}" is not running`;
    throw new CommandError("no-candidate", message, "See pg_replica list.");
  }
  if (args.planned !== false && differs(best.id)) {
    const { problem = "its data differs", fix } = differenceOf(gossip.get(best.id)?.gossip.readiness?.findings) ?? {};
    throw new CommandError("not-ready", `node "${best.name}" should not be the primary: ${problem}`, fix);
  }
  const text = `Node ${best.name} is the standby leader at an operator's request.`;
  await submit(context, args, { type: "standbyLeader", from: requireToken(state, {}), node: best.id, text });
  return `${best.name} is the standby leader`;
}

function requireToken({ current }: ControlState, { from }: ChangeArgs): Token {
  if (current === null)
    throw new CommandError("no-primary", "the cluster has not started yet", "Wait until the first node is up.");
  if (from === undefined || JSON.stringify(from) === JSON.stringify(current)) return current;
  throw new CommandError(
    "stale-token",
    "the cluster has changed since the request was checked",
    "See pg_replica list, and try again.",
  );
}

function requireStandby({ standby }: ControlState): NonNullable<ControlState["standby"]> {
  if (standby !== undefined) return standby;
  throw new CommandError(
    "not-standby-cluster",
    "this is not a standby cluster",
    'Use "pg_replica demote-cluster" to make it one.',
  );
}

function requireAccess({ server }: StandbyNode): UpstreamAccess {
  if (server.upstreamAccess !== undefined) return server.upstreamAccess;
  throw new CommandError("no-server", "this node has no running server", "Run the command on a data node.");
}

function readUpstream({ network }: StandbyNode, context: CommandContext, args: UpstreamArgs): Upstream {
  const state = context.state();
  if (!network.isAuthenticated()) {
    const message = "an upstream cannot be set in a cluster without a secret";
    throw new CommandError("not-authenticated", message, "Set pg_replica.secret_file on every node first.");
  }
  const text = (name: keyof UpstreamArgs): string | null => {
    const value = args[name] ?? null;
    if (value === null || typeof value === "string") return value;
    throw badUpstream(`"${name}" must be a string`, "");
  };
  const slot =
    text("slot") ?? state.standby?.upstream.slot ?? `standby_${state.clusterId.replace(/[^a-z0-9]/g, "").slice(0, 8)}`;
  const given = text("upstream");
  const ownDsn = memberById(state, context.selfId)?.dsn ?? "";
  const dsn = given && upstreamDsn(given, ownDsn);
  const upstream = { dsn, slot, restoreCommand: text("restore_command") };
  const problem = upstreamProblem(upstream, state.serverMajor);
  if (problem !== null) throw badUpstream(problem.message, problem.hint);
  return dsn !== null && requiresTls(ownDsn) ? { ...upstream, dsn: withRemoteTls(dsn) } : upstream;
}

/** @throws CommandError if no server answers, or one must not be followed */
async function inspectUpstream(
  node: StandbyNode,
  state: ControlState,
  { dsn }: Upstream,
): Promise<Survey<RemoteServer>> {
  const asked = await survey(dsn, requireAccess(node).inspect);
  const { servers, failures } = asked;
  for (const server of servers) {
    const why = whyUnfit(state, server);
    if (why !== null) throw badUpstream(`cannot follow ${server.name}: ${why}`, "Correct --upstream or that server.");
  }
  if (dsn === null || servers.length > 0) return asked;
  const hint = failures.some(lacksTls)
    ? "Turn ssl on there. To replicate without TLS, give --upstream a connection string with sslmode=disable."
    : "Check --upstream, the password file on this node and the upstream's pg_hba.conf.";
  throw new CommandError(
    "unreachable",
    `could not use any server of the upstream: ${failures.join("; ")}`,
    hint,
    "08001",
  );
}

async function submit(context: CommandContext, args: ChangeArgs, body: CommandBody): Promise<void> {
  accepted(context, args.dry_run === true ? predictOutcome(context, body) : await context.submit(body));
}

function leftSlot({ slot }: Upstream): string {
  return `drop replication slot "${slot}" on any server that this cluster no longer follows`;
}

function badUpstream(message: string, hint: string): CommandError {
  return new CommandError("bad-upstream", message, hint, "22023");
}
