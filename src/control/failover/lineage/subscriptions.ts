/**
 * Decides when a new primary disables the subscriptions. A publisher never sends again what a subscription has confirmed, so
 * one that has lost commits would skip those rows without an error.
 */
import { followsForcedPromotion } from "../../standby-cluster/origin.js";
import type { ControlState } from "../../state/control-state.js";
import { compareTokens, newerToken, type Token, ZERO_TOKEN } from "../../values/token.js";

export const disabledSubscriptionsText =
  "Any subscriptions are disabled, because they could skip lost rows. Copy their tables again, or accept the gap with ALTER SUBSCRIPTION ... ENABLE.";

/**
 * True if a promotion with this parent is the first in its history since an operator accepted a loss. That need not be the
 * promotion for which the loss was accepted, because its node can fail before any standby has its marker.
 */
export function disablesSubscriptions(state: ControlState, parent: Token | null): boolean {
  const { lossAcceptedAt, generation, origin } = state;
  if (followsForcedPromotion(state, parent)) return true;
  // The first primary after a restore, an upgrade or a swap has no parent.
  const continued = parent ?? newerToken(generation?.token ?? null, origin?.token ?? null) ?? ZERO_TOKEN;
  return lossAcceptedAt !== undefined && compareTokens(continued, lossAcceptedAt) < 0;
}
