/**
 * What comes before a primary fences itself for a switchover, while it goes on serving: a checkpoint, so that the shutdown
 * is short, a candidate that has replayed it, and no sessions of its own. Whatever goes wrong up to there costs nothing.
 */

import { candidateLimitMs, notReadyFor } from "../../control/handover.js";
import { tokensEqual } from "../../control/index.js";
import type { ControlState, Token } from "../../control/types.js";
import type { LocalServer } from "../../postgres/types.js";
import type { NodeContext } from "../context.js";
import { type Clock, sleep } from "../runtime/clock.js";

export interface HandoverOptions extends NodeContext {
  readonly server: Pick<LocalServer, "checkpoint" | "endSessions">;
}

const pollMs = 10;

/** @returns whether to go on: false when the switchover was given up, by the leader, an operator or here. */
export async function prepareHandover(options: HandoverOptions, token: Token): Promise<boolean> {
  const { clock, log, server, state, gossip, submit, selfName } = options;
  const lsn = await whileAskedFor(clock, server.checkpoint(), () => isAskedFor(state(), token));
  const untilMs = clock.now() + candidateLimitMs(state().leaseMs);
  let isAlone = false;
  for (;;) {
    if (lsn === null || !isAskedFor(state(), token)) {
      const step = lsn === null ? "the checkpoint before it was written" : "this server was stopped";
      log.info(`the switchover was given up before ${step}; it goes on as primary`);
      return false;
    }
    const why = notReadyFor({ now: clock.now(), state: state(), gossip, lsn });
    if (why === null && isAlone) return true;
    if (why === null) {
      await server.endSessions();
      isAlone = true;
      // That took a while, in which it may have been given up.
      continue;
    }
    if (clock.now() >= untilMs) {
      const text = `The switchover was given up: ${why}. ${selfName} goes on as primary.`;
      log.warning(text);
      await submit({ type: "cancelHandover", from: token, text });
      return false;
    }
    await sleep(clock, pollMs);
  }
}

/**
 * A checkpoint may take minutes, and one that nobody waits for any more goes on by itself: the primary has other work.
 * @returns null when the switchover was given up first
 */
async function whileAskedFor<T>(clock: Clock, work: Promise<T>, isWanted: () => boolean): Promise<T | null> {
  let isDone = false;
  const noted = work.finally(() => {
    isDone = true;
  });
  // Its error comes out below, unless nobody wants to know.
  noted.catch(() => undefined);
  while (!isDone && isWanted()) await Promise.race([noted, sleep(clock, pollMs)]);
  return isDone ? noted : null;
}

function isAskedFor({ handover }: ControlState, token: Token): boolean {
  return handover !== null && tokensEqual(handover.from, token);
}
