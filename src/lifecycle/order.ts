/** The order to rejoin, which the agent gives before it stops the server and `prepare` carries out. */

import * as v from "valibot";

const timeline = v.pipe(v.number(), v.integer(), v.minValue(1));
const node = v.object({ node: v.string(), dsn: v.string() });
const flag = v.exactOptional(v.boolean());
const text = v.exactOptional(v.string());
const names = v.exactOptional(v.pipe(v.array(v.string()), v.readonly()));

export const orderSchema = v.object({
  format: v.literal(1),
  token: v.string(),
  source: node,
  /** Other members to try if the cluster has failed over and `source` is no longer the primary. */
  candidates: v.exactOptional(v.pipe(v.array(node), v.readonly())),
  /** A restart has `unpromotedOn`. A rewind with that field has the same effect. */
  method: v.picklist(["restart", "rewind", "rebuild"]),
  /** True if the source's markers are another cluster's. A standby can then be the source of a re-clone. */
  inStandbyCluster: flag,
  /** Identifies the run of the source whose WAL was compared. No other may replace intact data. */
  sourceStartedAt: text,
  /** True if an operator has agreed to replace this node's data. Only then are pages with bad checksums copied. */
  isRequested: flag,
  /** True if the other standbys may be re-cloned at this moment, so that this one must not simply fall back from a rewind. */
  copyNeedsTurn: flag,
  /** True if the source is suspect or the facts about it are unknown, so that a fallback to a re-clone must be postponed. */
  copyNeedsChecks: flag,
  /** True if the WAL that this rejoin discards is known to hold no acknowledged commit. */
  walMayExpire: flag,
  /** The argument of `reinit --source`. */
  cloneSource: text,
  /** The other data nodes in this node's site, which a re-clone prefers. */
  nearby: names,
  /** The standbys that have or may have a recorded difference, which are cloned only if `cloneSource` names them. */
  suspects: names,
  /** This field and the next are passed to the clone command. */
  node: text,
  clusterId: text,
  why: v.string(),
  /** The token of an earlier rejoin that was still incomplete when this one was ordered, if any. */
  unfinished: text,
  /** The timeline that the source's checkpoint must be on before a rewind is trusted. */
  timeline,
  /**
   * If set, the node has not diverged unless its server started a timeline above this one, which can be checked only
   * after it stops. It has no effect on a re-clone.
   */
  unpromotedOn: v.exactOptional(timeline),
  /** The newest timeline that is known to be in the history of both this node and the source. */
  sharedTimeline: v.exactOptional(timeline),
  systemIdentifier: v.pipe(v.string(), v.regex(/^\d+$/)),
  /** The source's major version, if it may differ from that of the node's data. */
  major: v.exactOptional(v.number()),
  /** The hold that this rejoin answers. */
  hold: text,
});

export type RejoinIntent = Readonly<v.InferOutput<typeof orderSchema>>;
