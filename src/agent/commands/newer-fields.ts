/** Submits a command with fields that it can do without, so that an old or absent member does not block it. */

import type { CommandBody, Outcome } from "../../control/state/entries.js";
import type { CommandOf } from "../../control/state/outcome.js";

export type NewerFields<C extends CommandBody> = Partial<CommandOf<C["type"]>>;

/** @returns the outcome, and why `fields` were left out if they were */
export async function submitWithNewerFields<C extends CommandBody>(
  submit: (command: CommandBody) => Promise<Outcome>,
  command: C,
  fields: NewerFields<C>,
): Promise<{ readonly outcome: Outcome; readonly whyOmitted: string | null }> {
  const outcome = await submit({ ...command, ...fields });
  if (outcome.ok || outcome.code !== "old-member") return { outcome, whyOmitted: null };
  return { outcome: await submit(command), whyOmitted: outcome.message };
}
