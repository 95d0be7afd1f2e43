export { whyNotClonable } from "./clone-check.js";
export { failedStartAgoMs, failedStarts, noteStart } from "./last-start.js";
export { prepare } from "./prepare.js";
export { whyNoPrimary } from "./source.js";
export { voteOnlyFile } from "./state.js";
export type { Assistant, PrepareOutcome } from "./types.js";
