export { whyNotCopyable } from "./copy-check.js";
export { failedStartAgoMs, noteStart } from "./last-start.js";
export { type Assistant, type PrepareOutcome, prepare } from "./prepare.js";
export { majorVersionOf } from "./rejoin.js";
export { whyNoPrimary } from "./source.js";
export { forgetRejoinNote, type RejoinNote, readRejoinNote, voteOnlyFile } from "./state.js";
