/**
 * A demoted cluster offers the primary role to its standby cluster, in a record named `handedOver`. This file decides whether
 * an offer can still be used (docs/internals/protocol.md section 16). The demoted cluster keeps reporting it after the
 * promotion, and a node that missed the promotion still has its marker and position.
 */

import * as v from "valibot";
import type { ControlState } from "../state/control-state.js";
import { type HandedOver, handedOverSchema, type StandbyCluster } from "../state/standby.js";
import * as s from "../values/schema.js";
import type { Token } from "../values/token.js";
import { compareTokens } from "../values/token.js";
import { termMargin } from "./apply.js";

/** What a node of another cluster says about that cluster's offer. */
export const offerReportSchema = s.openObject({
  clusterId: s.name,
  /** The offer, without its `successorToken`. */
  handedOver: v.nullable(handedOverSchema),
  /** See `HandedOver.successorToken`. */
  successorToken: s.optional(s.token),
  /** False if the offer may have been taken back, or the cluster already follows a new primary. */
  isConfirmed: s.optional(v.boolean()),
});
export type OfferReport = s.Infer<typeof offerReportSchema>;

export interface Offer extends HandedOver {
  /** The ID of the cluster that made it. */
  readonly from: string;
  readonly isConfirmed: boolean;
}

export type Successor = Pick<ControlState, "clusterId" | "standby" | "termOffset">;

/** The unused offers to this cluster that these servers report. */
export function offersTo(state: Successor, servers: ReadonlyArray<{ readonly cluster: OfferReport | null }>): Offer[] {
  const offers = servers.flatMap(({ cluster }) => {
    if (cluster?.handedOver?.to !== state.clusterId) return [];
    const { clusterId: from, handedOver, successorToken, isConfirmed = false } = cluster;
    return [{ from, ...handedOver, ...(successorToken && { successorToken }), isConfirmed }];
  });
  return offers.filter((offer) => !isSpent(state, offer));
}

/** The token with which the cluster last became a standby cluster. It has been one without interruption since. */
export function beganAt({ began, since }: StandbyCluster): Token {
  return began ?? since;
}

function isSpent({ standby, termOffset }: Successor, { token, timeline, successorToken }: HandedOver): boolean {
  if (standby === undefined) return false;
  if (timeline < (standby.timeline ?? 0)) return true;
  const wasPromoted = termOffset !== undefined;
  if (!wasPromoted) return false;
  // Any promotion since the offer spends it, even a forced one that knew nothing of it.
  if (successorToken !== undefined) return compareTokens(successorToken, beganAt(standby)) < 0;
  // An offer in an older log may name no token, so judge by the terms. Using the offer has raised this
  // cluster's by the margin.
  return standby.timeline === undefined && token.term + termMargin.planned <= standby.since.term;
}
