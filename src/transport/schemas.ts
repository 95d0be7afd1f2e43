/** The peer messages other than those of Raft, and their validation (rule 61). */

import * as v from "valibot";
import { commandSchema } from "../control/consensus/codec.js";
import { describeIssues } from "../control/errors.js";
import type { GossipChanges } from "../control/peers/changes.js";
import { coreGossipSchema, findingsSchema, type Gossip } from "../control/peers/gossip.js";
import { outcomeSchema } from "../control/state/entries.js";
import { type Member, newMemberSchema } from "../control/state/member.js";
import { reportSchema } from "../control/state/promotion.js";
import type { Finding } from "../control/values/findings.js";
import {
  counter,
  type Infer,
  longText,
  lsn,
  openObject,
  type Schema,
  token,
  variant,
} from "../control/values/schema.js";
import { gossipFields } from "./fields.js";

const stampNs = v.pipe(v.string(), v.regex(/^\d{1,20}$/));

/** Applies the server's rule for pg_replica.node_id, because names appear in the logs and pages of all nodes. */
const hasValidName = ({ name }: Pick<Member, "name">): boolean => /^[a-z0-9_.-]{1,63}$/.test(name);
const newMember = v.pipe(
  newMemberSchema,
  v.check((member) => hasValidName(member), "invalid node name"),
);
const command = v.pipe(
  commandSchema,
  v.check((body) => !("member" in body) || hasValidName(body.member), "invalid node name"),
);

const allGossip = gossipFields.derive(() =>
  v.object({ ...coreGossipSchema.entries, ...gossipFields.merge<object>((fields) => fields) }),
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

/** Requests from joining nodes and the CLI. Each connection carries one request and its response. */
const rpcRequest = variant("kind", [
  openObject({ kind: v.literal("clusterInfo") }),
  openObject({
    kind: v.literal("register"),
    member: newMember,
    /** This and `serverMajor` are null for a witness. */
    systemIdentifier: v.nullable(longText),
    serverMajor: v.nullable(counter),
  }),
  openObject({ kind: v.literal("command"), command: longText, args: v.record(v.string(), v.unknown()) }),
]);
export type RpcRequest = Infer<typeof rpcRequest>;

const rpcResponse = variant("ok", [
  // JSON cannot represent undefined, so such a result arrives as a missing key.
  openObject({ ok: v.literal(true), result: v.optional(v.unknown(), () => undefined) }),
  openObject({ ok: v.literal(false), code: longText, message: longText, hint: v.exactOptional(longText) }),
]);
export type RpcResponse = Infer<typeof rpcResponse>;

/** Asks for all offered WAL from a position on. */
const streamRequest = openObject({ token, fromLsn: lsn });
export type StreamRequest = Infer<typeof streamRequest>;

/** Messages between members. They share the Raft connections. */
const appMessage = variant("kind", [
  openObject({ kind: v.literal("gossip"), gossip }),
  /** Sent by the lease holder to the leader. `stampNs` is opaque to the leader and is echoed in the response. */
  openObject({ kind: v.literal("renew"), token, stampNs }),
  openObject({ kind: v.literal("renewed"), token, stampNs }),
  openObject({ kind: v.literal("renewRefused"), token, why: longText }),
  openObject({ kind: v.literal("report"), token, report: reportSchema }),
  /** Sent only to a member that gossips a `walOffer`. */
  openObject({ kind: v.literal("walRequest"), ...streamRequest.entries }),
  /** The answer: an encoded piece of WAL, or null if that WAL is not on offer. */
  openObject({ kind: v.literal("wal"), ...streamRequest.entries, data: v.nullable(v.string()) }),
  /** Asks a member that cannot be dialed to open the connection for a stream. */
  openObject({ kind: v.literal("dialStream") }),
  /** A command forwarded to the leader, which proposes it. */
  openObject({ kind: v.literal("propose"), requestId: counter, command, term: counter }),
  openObject({ kind: v.literal("proposed"), requestId: counter, outcome: outcomeSchema }),
  /** A command for a member that cannot be dialed. */
  openObject({ kind: v.literal("request"), requestId: counter, request: rpcRequest }),
  openObject({ kind: v.literal("response"), requestId: counter, response: rpcResponse }),
]);
export type AppMessage = Infer<typeof appMessage>;

export const parseAppMessage = (value: unknown): AppMessage => parse(appMessage, value);
export const parseFindings = (value: unknown): readonly Finding[] => parse(findingsSchema, value);
export const parseRpcRequest = (value: unknown): RpcRequest => parse(rpcRequest, value);
export const parseRpcResponse = (value: unknown): RpcResponse => parse(rpcResponse, value);

function parse<T>(schema: Schema<T>, value: unknown): T {
  const result = v.safeParse(schema, value);
  if (result.success) return result.output;
  throw new TypeError(describeIssues(result.issues));
}

export const parseStreamRequest = (value: unknown): StreamRequest => v.parse(streamRequest, value);
