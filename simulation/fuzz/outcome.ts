/** What came of one input, and how a bug is told. */
import type { Random } from "../engine/random.js";

/** "prefix": less than all, rightly; "forged": accepted, as it has the right form (or a checksum that was made right again). */
export type FuzzOutcome = "refused" | "prefix" | "whole" | "forged";

/** Makes one input from `random`, and has it read. @throws whatever is a bug */
export type FuzzInput = (random: Random) => FuzzOutcome | Promise<FuzzOutcome>;

export class FuzzFailure extends Error {
  override readonly name = "FuzzFailure";
}
