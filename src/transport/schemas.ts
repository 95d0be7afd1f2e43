/** Validates incoming peer messages other than those of Raft (rule 61). */

import * as v from "valibot";
import { checkCommand, checkNewMember } from "../control/consensus/codec.js";
import { describeIssues } from "../control/errors.js";
import type { GossipChanges } from "../control/peers/changes.js";
import type { CoreGossip, Gossip } from "../control/peers/gossip.js";
import type { Outcome } from "../control/state/entries.js";
import type { Member } from "../control/state/member.js";
import type { Report } from "../control/state/promotion.js";
import type { Finding } from "../control/values/findings.js";
import { flagNames } from "../control/values/node-facts.js";
import type { Token } from "../control/values/token.js";
import { checkedBy, gossipFields, integer, millis } from "./fields.js";
import { scheduledRestartSchema } from "./restart-schemas.js";
import type { AppMessage, RpcRequest, RpcResponse, StreamRequest } from "./types.js";

type Schema<T> = v.GenericSchema<unknown, T>;

const text = v.pipe(v.string(), v.maxLength(65_536));
const nodeId = v.pipe(v.number(), v.safeInteger(), v.minValue(1));
const lsn = v.pipe(v.string(), v.regex(/^[0-9A-Fa-f]{1,8}\/[0-9A-Fa-f]{1,8}$/));
const stampNs = v.pipe(v.string(), v.regex(/^\d{1,20}$/));

const token: Schema<Token> = v.object({ term: integer, index: integer });

/** Applies the server's rule for pg_replica.node_id, because names appear in the logs and pages of all nodes. */
const hasValidName = ({ name }: Pick<Member, "name">): boolean => /^[a-z0-9_.-]{1,63}$/.test(name);
const newMember = v.pipe(
  checkedBy(checkNewMember),
  v.check((member) => hasValidName(member), "invalid node name"),
);
const command = v.pipe(
  checkedBy(checkCommand),
  v.check((body) => !("member" in body) || hasValidName(body.member), "invalid node name"),
);

const outcome: Schema<Outcome> = v.variant("ok", [
  v.object({ ok: v.literal(true), nodeId: v.exactOptional(nodeId), token: v.exactOptional(token) }),
  v.object({ ok: v.literal(false), code: text, message: text }),
]);

const report: Schema<Report> = v.variant("kind", [
  v.object({
    kind: v.literal("position"),
    token: v.nullable(token),
    lsn,
    timeline: integer,
    followedSinceStart: v.boolean(),
    lastPrimaryLsn: v.nullable(lsn),
    wasHolder: v.boolean(),
    isUnverified: v.exactOptional(v.literal(true)),
    damagedUpTo: v.exactOptional(lsn),
    pledgeMs: v.exactOptional(integer),
  }),
  v.object({ kind: v.literal("rejoining") }),
  v.object({ kind: v.literal("unable"), why: text }),
]);

const walOffer = v.object({
  token,
  timeline: integer,
  endLsn: lsn,
  isFinal: v.exactOptional(v.literal(true)),
  canStream: v.exactOptional(v.literal(true)),
});

const facts = v.object({
  ...v.entriesFromList(flagNames, v.exactOptional(v.literal(true))),
  closedPorts: v.exactOptional(v.array(nodeId)),
  cannotReplicateFrom: v.exactOptional(v.array(nodeId)),
  undialed: v.exactOptional(v.array(text)),
  damagedSources: v.exactOptional(v.array(text)),
});

const findings: Schema<Finding[]> = v.array(
  v.object({
    check: text,
    level: v.picklist(["error", "warning", "unknown"]),
    subject: text,
    blocks: v.array(text),
    peer: v.exactOptional(nodeId),
    problem: text,
    fix: text,
    publicProblem: v.exactOptional(text),
    facts: v.exactOptional(facts),
  }),
);

const coreGossip = v.object({
  id: nodeId,
  name: text,
  atMs: millis,
  agentVersion: text,
  role: v.picklist(["primary", "standby", "promoting", "stopped"]),
  state: v.picklist([
    "starting",
    "running",
    "streaming",
    "catching up",
    "in recovery",
    "promoting",
    "stopping",
    "stopped",
    "rejoining",
    "cloning",
    "removed",
    "unreachable",
  ]),
  timeline: v.nullable(integer),
  receiveLsn: v.nullable(lsn),
  replayLsn: v.nullable(lsn),
  writeLsn: v.nullable(lsn),
  commitLsn: v.exactOptional(lsn),
  isCommitFlushed: v.exactOptional(v.literal(true)),
  oldestLsn: v.exactOptional(v.nullable(lsn)),
  token: v.nullable(token),
  upstream: v.nullable(text),
  upstreamLsn: v.exactOptional(lsn),
  upstreamLost: v.exactOptional(v.literal(true)),
  readsArchive: v.exactOptional(v.literal(true)),
  diverged: v.exactOptional(v.literal(true)),
  pendingRestart: v.boolean(),
  pendingSettings: v.exactOptional(v.array(text)),
  replacedPrograms: v.exactOptional(v.array(text)),
  serverVersion: v.exactOptional(text),
  mustRestart: v.exactOptional(v.boolean()),
  wantsCopy: v.exactOptional(v.literal(true)),
  applied: integer,
  lease: v.nullable(v.object({ token, remainingMs: millis })),
  endOf: v.exactOptional(v.nullable(token)),
  failoverDelayMs: v.exactOptional(integer),
  crashWaitMs: v.exactOptional(integer),
  lastCommit: v.exactOptional(v.object({ token, lsn, heardOf: v.exactOptional(integer) })),
  unflushedUnder: v.exactOptional(token),
  walBound: v.exactOptional(
    v.object({ election: token, token, timeline: integer, lsn, isUnverified: v.exactOptional(v.literal(true)) }),
  ),
  standbyOffer: v.exactOptional(v.object({ election: token, offer: walOffer })),
  walOffer: v.exactOptional(walOffer),
  handedLsn: v.exactOptional(lsn),
  reliedOn: v.exactOptional(v.array(integer)),
  failoverSlots: v.exactOptional(v.boolean()),
  foreignSlots: v.exactOptional(
    v.array(v.object({ name: text, kind: v.picklist(["physical", "logical"]), isIdle: v.boolean() })),
  ),
  synchronous: v.exactOptional(v.picklist(["async", "quorum"])),
  waitingFor: v.exactOptional(text),
  commitsWait: v.exactOptional(v.boolean()),
  commitsStalled: v.exactOptional(v.literal(true)),
  stopping: v.exactOptional(v.boolean()),
  restartWaitMs: v.exactOptional(integer),
  scheduledRestart: v.exactOptional(scheduledRestartSchema),
  switchover: v.exactOptional(v.object({ text, draining: v.boolean() })),
  task: v.exactOptional(text),
  generation: v.exactOptional(token),
  held: v.exactOptional(text),
  stagedFor: v.exactOptional(integer),
  promotionWait: v.exactOptional(v.object({ token, reason: text, isAdvancing: v.exactOptional(v.boolean()) })),
  collations: v.exactOptional(v.record(text, text)),
  readiness: v.exactOptional(v.object({ findings, hbaRevision: integer })),
  facts: v.exactOptional(facts),
  config: v.exactOptional(v.object({ version: integer, failed: v.exactOptional(v.boolean()), digest: text })),
  walRoomBytes: v.exactOptional(v.nullable(v.pipe(v.number(), v.finite()))),
  unresponsive: v.exactOptional(v.boolean()),
  storageVerified: v.exactOptional(v.boolean()),
  missingVolumes: v.exactOptional(v.array(text)),
  paused: v.exactOptional(v.boolean()),
  unheard: v.exactOptional(v.array(nodeId)),
  stalled: v.exactOptional(v.object({ token, reaches: v.array(nodeId) })),
  doubtsAddress: v.exactOptional(v.literal(true)),
  unreachable: v.exactOptional(v.object({ token, reaches: v.array(nodeId) })),
  rejoinPercent: v.exactOptional(integer),
  youReached: v.exactOptional(v.object({ token, timeline: integer, lsn })),
});

/** Makes every field required, at any depth. */
type Whole<T> = T extends object ? { [K in keyof T]-?: Whole<T[K]> } : T;
type Covers<Checked extends Declared, Declared> = Checked;
/** Fails to compile if the schema lacks an optional field, which would otherwise be dropped on receipt. */
export type CheckedGossip = Covers<Whole<v.InferOutput<typeof coreGossip>>, Whole<CoreGossip>>;

const allGossip = gossipFields.derive(() =>
  v.object({ ...coreGossip.entries, ...gossipFields.merge<object>((fields) => fields) }),
);
const gossip: Schema<Gossip> = v.lazy(allGossip);

/** Checks only the fields that are named. Those of a newer release are ignored, as in whole gossip. */
export function parseGossipChanges(value: unknown): GossipChanges {
  const { set, unset } = (value ?? {}) as Record<string, unknown>;
  if (typeof set !== "object" || set === null || !Array.isArray(unset))
    throw new TypeError('expected "set" and "unset"');
  const fields: v.ObjectEntries = allGossip().entries;
  const known: Record<string, unknown> = {};
  for (const name in set) {
    if (!Object.hasOwn(fields, name)) continue;
    const result = v.safeParse(fields[name]!, (set as typeof known)[name]);
    if (!result.success) throw new TypeError(`${name}: ${describeIssues(result.issues)}`);
    known[name] = result.output;
  }
  for (const name of unset) {
    if (typeof name !== "string" || (Object.hasOwn(fields, name) && !fields[name]!.type.endsWith("optional")))
      throw new TypeError("only optional fields can be unset");
  }
  return { set: known, unset };
}

const rpcRequest: Schema<RpcRequest> = v.variant("kind", [
  v.object({ kind: v.literal("clusterInfo") }),
  v.object({
    kind: v.literal("register"),
    member: newMember,
    systemIdentifier: v.nullable(text),
    serverMajor: v.nullable(integer),
  }),
  v.object({ kind: v.literal("command"), command: text, args: v.record(v.string(), v.unknown()) }),
]);

const rpcResponse: Schema<RpcResponse> = v.variant("ok", [
  // JSON cannot represent undefined, so such a result arrives as a missing key.
  v.pipe(
    v.object({ ok: v.literal(true), result: v.optional(v.unknown()) }),
    v.transform(({ result }) => ({ ok: true as const, result })),
  ),
  v.object({ ok: v.literal(false), code: text, message: text, hint: v.exactOptional(text) }),
]);

const appMessage: Schema<AppMessage> = v.variant("kind", [
  v.object({ kind: v.literal("gossip"), gossip }),
  v.object({ kind: v.literal("renew"), token, stampNs }),
  v.object({ kind: v.literal("renewed"), token, stampNs }),
  v.object({ kind: v.literal("renewRefused"), token, why: text }),
  v.object({ kind: v.literal("report"), token, report }),
  v.object({ kind: v.literal("walRequest"), token, fromLsn: lsn }),
  v.object({ kind: v.literal("wal"), token, fromLsn: lsn, data: v.nullable(v.string()) }),
  v.object({ kind: v.literal("dialStream") }),
  v.object({ kind: v.literal("propose"), requestId: integer, command, term: integer }),
  v.object({ kind: v.literal("proposed"), requestId: integer, outcome }),
  v.object({ kind: v.literal("request"), requestId: integer, request: rpcRequest }),
  v.object({ kind: v.literal("response"), requestId: integer, response: rpcResponse }),
]);

export const parseAppMessage = (value: unknown): AppMessage => parse(appMessage, value);
export const parseFindings = (value: unknown): Finding[] => parse(findings, value);
export const parseRpcRequest = (value: unknown): RpcRequest => parse(rpcRequest, value);
export const parseRpcResponse = (value: unknown): RpcResponse => parse(rpcResponse, value);

function parse<T>(schema: Schema<T>, value: unknown): T {
  const result = v.safeParse(schema, value);
  if (result.success) return result.output;
  throw new TypeError(describeIssues(result.issues));
}

export const parseStreamRequest = (value: unknown): StreamRequest => v.parse(v.object({ token, fromLsn: lsn }), value);
