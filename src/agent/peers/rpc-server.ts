/** Answers requests from non-members: joining nodes and remote command-line clients. */

import { protocols, whyTooOld } from "../../control/consensus/protocol.js";
import { hasCaughtUp } from "../../control/failover/quorum/set-change.js";
import type { ControlState } from "../../control/state/control-state.js";
import type { CommandBody, Outcome } from "../../control/state/entries.js";
import type { Member } from "../../control/state/member.js";
import { architectureKey } from "../../control/values/architecture.js";
import { formatToken } from "../../control/values/token.js";
import type { NodeId } from "../../raft/types.js";
import type { RpcCaller, RpcRequest, RpcResponse } from "../../transport/types.js";
import type { NodeContext } from "../context.js";
import type { Network } from "../environment.js";
import { CommandError } from "../errors.js";
import type { Caller } from "../requests/access.js";
import type { Args } from "../requests/context.js";
import type { GossipTable } from "./gossip.js";

export interface RpcServerContext {
  readonly selfId: NodeId;
  readonly state: ControlState;
  /** True if callers must present the cluster secret or a certificate. */
  readonly isAuthenticated: boolean;
  /** True if the member was heard from within the last lease. */
  readonly isAlive: (id: NodeId) => boolean;
  /** Like `isAlive`, but also true until this agent has been listening for a whole lease. */
  readonly mayLive: (id: NodeId) => boolean;
  /** True for a standby that streams and has the current marker, so that a new node can copy it. */
  readonly hasCaughtUp?: (id: NodeId) => boolean;
  /** True if a copy of the member would be incomplete. */
  readonly lacksVolume?: (id: NodeId) => boolean;
  /** Undefined if it is unknown, or if no index depends on it. */
  readonly architecture?: (id: NodeId) => string | undefined;
  readonly submit: (command: CommandBody) => Promise<Outcome>;
  readonly command: (caller: Caller, name: string, args: Args) => Promise<unknown>;
}

/** The context for one request. */
export function rpcContext(
  { selfId, clock, gossip, state, submit }: NodeContext,
  network: Pick<Network, "isAuthenticated">,
  gossipTable: GossipTable,
  command: RpcServerContext["command"],
): RpcServerContext {
  return {
    selfId,
    state: state(),
    isAuthenticated: network.isAuthenticated(),
    isAlive: (id) => gossipTable.isAlive(id),
    hasCaughtUp: (id) => hasCaughtUp({ state: state(), gossip, now: clock.now() }, id),
    lacksVolume: (id) => gossip.get(id)?.gossip.facts?.lacksVolume === true,
    architecture: (id) => gossip.get(id)?.gossip.collations?.[architectureKey],
    mayLive: (id) => gossipTable.mayLive(id),
    submit,
    command,
  };
}

export async function answerRpc(
  context: RpcServerContext,
  request: RpcRequest,
  peer: Pick<RpcCaller, "certifies" | "protocol">,
): Promise<RpcResponse> {
  switch (request.kind) {
    case "clusterInfo":
      return { ok: true, result: context.state.clusterId === "" ? null : clusterInfo(context) };
    case "register":
      return register(context, request, peer);
    case "command":
      return command(context, request, peer);
  }
}

type Request<K extends RpcRequest["kind"]> = Extract<RpcRequest, { kind: K }>;

async function register(
  context: RpcServerContext,
  request: Request<"register">,
  { certifies, protocol = protocols.newest }: Pick<RpcCaller, "certifies" | "protocol">,
): Promise<RpcResponse> {
  if (!certifies(request.member.name)) {
    return {
      ok: false,
      code: "wrong-certificate",
      message: `this node's certificate is not valid for the name "${request.member.name}" (SAN)`,
      hint: `Issue a certificate with subjectAltName=DNS:${request.member.name}.`,
    };
  }
  const tooOld = whyTooOld(context.state, protocol);
  if (tooOld !== null) return { ok: false, code: "old-member", message: `node "${request.member.name}" ${tooOld}` };
  const namesake = livingNamesake(context, request.member);
  if (namesake !== null) {
    return {
      ok: false,
      code: "duplicate-node",
      message: `node "${namesake.name}" is already running at ${namesake.address}: give this node another pg_replica.node_id`,
    };
  }
  const { systemIdentifier, serverMajor, member } = request;
  const outcome = await context.submit({ type: "addMember", systemIdentifier, serverMajor, member });
  if (!outcome.ok) return { ok: false, code: outcome.code, message: outcome.message };
  return { ok: true, result: { id: outcome.nodeId } };
}

async function command(
  context: RpcServerContext,
  request: Request<"command">,
  { certifies }: Pick<RpcCaller, "certifies">,
): Promise<RpcResponse> {
  const caller: Caller = { kind: context.isAuthenticated ? "peer" : "anonymousPeer", certifies };
  try {
    return { ok: true, result: await context.command(caller, request.command, request.args) };
  } catch (error) {
    if (!(error instanceof CommandError)) throw error;
    return { ok: false, code: error.code, message: error.message, hint: error.hint };
  }
}

/** A node with a new disk may replace the member of the same name, unless that member is alive. */
function livingNamesake(
  { state, selfId, mayLive }: RpcServerContext,
  { name, incarnation }: { readonly name: string; readonly incarnation: string },
): Member | null {
  const others = state.members.filter((member) => member.name === name && member.incarnation !== incarnation);
  return others.find(({ id }) => id === selfId || mayLive(id)) ?? null;
}

function clusterInfo({ state, selfId, isAlive, hasCaughtUp, lacksVolume, architecture }: RpcServerContext): unknown {
  const holder = state.members.find(
    (member) => member.id === (state.standby ? state.standby.leader : state.lastGranted?.holder),
  );
  return {
    clusterId: state.clusterId,
    systemIdentifier: state.systemIdentifier,
    serverMajor: state.serverMajor,
    architecture: architecture?.(holder?.id ?? selfId),
    leaseMs: state.leaseMs,
    primary: holder === undefined ? null : { name: holder.name, dsn: holder.dsn },
    token: state.phase.kind === "steady" && state.current !== null ? formatToken(state.current) : null,
    ...(state.standby && { isStandbyCluster: true }),
    isFirstMembership: state.nextNodeId === state.members.length + 1,
    members: state.members.map(({ id, name, address, dsn, tags: { site } }) => {
      return {
        id,
        name,
        address,
        dsn,
        alive: id === selfId || isAlive(id),
        ...(site && { site, caughtUp: hasCaughtUp?.(id) }),
        ...(lacksVolume?.(id) && { lacksVolume: true }),
      };
    }),
  };
}
