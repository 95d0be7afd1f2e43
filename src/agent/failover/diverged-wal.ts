/** Keeps a former primary's lost WAL before the loss is reported, and removes the copies that may expire. */

import { describeError } from "../../control/errors.js";
import type { LossClaim } from "../../control/failover/lineage/loss.js";
import { describeKeptWal } from "../../control/state/history-texts.js";
import type { Token } from "../../control/values/token.js";
import { formatToken } from "../../control/values/token.js";
import { unableBecause } from "../../control/values/unable.js";
import type { LocalServer } from "../../postgres/types.js";
import type { NodeContext } from "../context.js";
import { Problems } from "../runtime/logger.js";
import { singleFlight } from "../runtime/single-flight.js";
import { warnAndRecord } from "../server/history-notes.js";

export interface DivergedWalOptions extends Pick<NodeContext, "selfName" | "log" | "clock" | "submit"> {
  readonly server: Pick<LocalServer, "divergedWal">;
}

/**
 * Copies the lost WAL, and records the result in a notice that the `loss` entry then quotes. A failed copy is recorded
 * too.
 */
export async function keepLostWal(
  options: DivergedWalOptions,
  rejoinUnder: Token,
  { timeline, fromLsn }: LossClaim,
  mayExpire: boolean,
): Promise<void> {
  const what = await options.server.divergedWal
    ?.keep({ token: formatToken(rejoinUnder), timeline, fromLsn, mayExpire })
    .then(
      (kept) => kept && describeKeptWal(fromLsn, kept),
      (error: unknown) => describeKeptWal(fromLsn, unableBecause(error)),
    );
  if (what) await warnAndRecord(options, what, { kind: "keptWal", node: options.selfName, fromLsn });
}

/** Returns a function that prunes the copies. Call it every few seconds, because the volume may be filling up. */
export function divergedWalPruner({ server, log, clock, submit, selfName }: DivergedWalOptions): () => unknown {
  const problems = new Problems(log, clock.now);
  return singleFlight(async () => {
    try {
      for (const path of (await server.divergedWal?.prune()) ?? []) {
        const what = `removed the diverged WAL in "${path}", because it is too old or the volume is nearly full`;
        log.info(what);
        void submit({ type: "notice", text: `Node ${selfName} ${what}.` });
      }
    } catch (error) {
      problems.warn(`could not remove diverged WAL: ${describeError(error)}`);
    }
  });
}
