export { whyNotClonable } from "./clone-check.js";
export { failedStartAgoMs, noteStart } from "./last-start.js";
export { isRejoinPending, prepare } from "./prepare.js";
export { whyNoPrimary } from "./source.js";
export { forgetRejoinNote, type RejoinNote, readRejoinNote, voteOnlyFile, withdrawIntent } from "./state.js";
export type { Assistant, PrepareOutcome } from "./types.js";
