/** The values that nodes send each other, as schemas. `types.ts` names their types, and `validate.ts` applies them. */
import * as v from "valibot";

type Schema<T> = v.GenericSchema<unknown, T>;

/** The highest term that a message may carry. Higher ones would leave no room for future elections. */
const maxTerm = Number.MAX_SAFE_INTEGER - 2 ** 32;
const maxEntriesPerMessage = 1_000_000;
const maxNodesPerConfiguration = 1_000;

const natural = v.pipe(v.number(), v.safeInteger(), v.minValue(0));
const positive = v.pipe(v.number(), v.safeInteger(), v.minValue(1));
const term = v.pipe(v.number(), v.integer(), v.minValue(0), v.maxValue(maxTerm));
const bytes: Schema<Uint8Array> = v.instance(Uint8Array);
const list = <T>(item: Schema<T>, most: number): Schema<readonly T[]> => v.pipe(v.array(item), v.maxLength(most));
const nodeIds = list(positive, maxNodesPerConfiguration);

/** Voters of the incoming (or only) configuration, of the outgoing one while joint, and learners. Sorted ascending. */
export const configuration = v.pipe(
  v.object({
    voters: nodeIds,
    /** Not empty only while the configuration is joint (dissertation 4.3). */
    votersOutgoing: nodeIds,
    learners: nodeIds,
    /** Voters of the outgoing configuration that become learners when the joint configuration is left. */
    learnersNext: nodeIds,
    /** The leader leaves the joint configuration by itself once it is committed. */
    autoLeave: v.boolean(),
  }),
  v.readonly(),
);

export const entry = v.pipe(
  v.variant("type", [
    v.object({ term, index: positive, type: v.literal("data"), data: bytes }),
    v.object({ term, index: positive, type: v.literal("noop") }),
    /** Carries the resulting configuration, used as soon as it is appended (append-time configurations). */
    v.object({ term, index: positive, type: v.literal("config"), config: configuration }),
  ]),
  v.readonly(),
);

export const snapshot = v.pipe(
  v.object({
    index: positive,
    term,
    /** The configuration as of `index`, not the latest one. */
    config: configuration,
    /** The application's state at `index`. */
    data: bytes,
  }),
  v.readonly(),
);

/** Records that a follower holds the committed entries up to `index`. */
export const holding = v.object({ id: positive, index: natural });

/** What the sender remembers of the receiver's disk (R51); absent when it remembers nothing. */
const remembers = {
  /** A term that the receiver is known to have stored durably. */
  reachedTerm: v.exactOptional(term),
  /** An index up to which the receiver is known to have stored committed entries, or entries from the sender as leader. */
  heldIndex: v.exactOptional(natural),
};

const answer = {
  granted: v.boolean(),
  ...remembers,
  /** Set in a response to a node that is absent from the configuration committed at this index (R38). */
  removedAt: v.exactOptional(natural),
};

const logEnd = { lastIndex: natural, lastTerm: term };

function ofType<const Type extends string, Fields extends v.ObjectEntries>(type: Type, fields: Fields) {
  return v.object({ type: v.literal(type), from: positive, to: positive, term, ...fields });
}

export const messages = {
  RequestVote: ofType("RequestVote", {
    ...logEnd,
    /** The receiver of a TimeoutNow campaigns with this flag; voters then ignore leader stickiness. */
    transfer: v.boolean(),
    ...remembers,
  }),
  RequestVoteResponse: ofType("RequestVoteResponse", {
    ...answer,
    /** Milliseconds since this voter last acknowledged any leader message; feeds the lease hold of a new leader. */
    elapsedMs: natural,
  }),
  PreVote: ofType("PreVote", { ...logEnd, ...remembers }),
  PreVoteResponse: ofType("PreVoteResponse", answer),
  AppendEntries: ofType("AppendEntries", {
    prevIndex: natural,
    prevTerm: term,
    entries: list(entry, maxEntriesPerMessage),
    commit: natural,
  }),
  AppendEntriesResponse: v.variant("success", [
    ofType("AppendEntriesResponse", { success: v.literal(true), matchIndex: natural }),
    ofType("AppendEntriesResponse", {
      success: v.literal(false),
      rejectedIndex: natural,
      hintIndex: natural,
      hintTerm: term,
    }),
  ]),
  Heartbeat: ofType("Heartbeat", {
    commit: natural,
    round: natural,
    ...remembers,
    /** How much each member holds, so that this knowledge outlives the leader (R51). */
    holdings: v.exactOptional(list(holding, maxNodesPerConfiguration)),
  }),
  HeartbeatResponse: ofType("HeartbeatResponse", { round: natural }),
  InstallSnapshot: ofType("InstallSnapshot", { snapshot }),
  InstallSnapshotResponse: ofType("InstallSnapshotResponse", { matchIndex: natural }),
  TimeoutNow: ofType("TimeoutNow", logEnd),
  ReadIndex: ofType("ReadIndex", { requestId: natural }),
  ReadIndexResponse: ofType("ReadIndexResponse", { requestId: natural, index: natural }),
};
