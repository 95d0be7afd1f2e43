/** Names in the state directory that both the agent and `prepare` use, besides the lifecycle record. */

/** `init` creates it empty; `prepare` adds the shutdown LSN if the first start skips recovery. */
export const adoptionFile = "adopted";

/** Describes diverged WAL that a rejoin must keep but could not copy. */
export const unkeptWalFile = "rejoin.unkept";

/** The operator agrees to copy the damaged pages of `Lifecycle.damagedSource`. */
export const damageAcceptedFile = "rejoin.accept-damage";
