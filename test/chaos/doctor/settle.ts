// Decides how long the cluster gets to notice its faults before doctor is asked.

import { waitUntil } from "../../../src/cli/client/wait-until.js";
import { failoverOutlook } from "../../../src/control/diagnosis/outlook.js";
import type { NodeView } from "../../../src/control/view/node-view.js";
import type { DoctorOptions } from "../options.js";
import type { Stall } from "./lasting.js";
import { pollMs, type Views } from "./views.js";

/** A cluster that never comes to rest is asked after this many times `settleMs`. */
const restlessFactor = 4;

/** Neither wait can fail: when its time is up, doctor's verdict counts, whatever the cluster has noticed. */
export async function settle(views: Views, stalls: readonly Stall[], options: DoctorOptions): Promise<void> {
  const { noticeMs, settleMs } = options;
  let last = "";
  let changedMs = performance.now();
  const isQuiet = () => {
    const state = stateOf(views.all);
    if (state !== last) changedMs = performance.now();
    last = state;
    return views.all.length > 0 && performance.now() - changedMs >= settleMs;
  };
  const hasSettled = () => isQuiet() && stalls.every((stall) => stall.isOver() || isNoticed(stall.node, views.all));
  const limitMs = Math.max(restlessFactor * settleMs, stalls.length === 0 ? 0 : noticeMs, 2 * pollMs);
  await waitUntil(limitMs, pollMs, hasSettled);
}

/** Everything in the views that a failover depends on, except positions. */
function stateOf(views: readonly NodeView[]): string {
  return JSON.stringify(
    views.map(({ self, token, phase, leader, quorum, paused, syncSet, members }) => [
      [self.name, self.writable, token, phase, leader, quorum, paused, syncSet],
      members.map(({ role, state, raftRole, tags }) => [role, state, raftRole, tags]),
    ]),
  );
}

/** True if a longer wait could not improve the verdict: each view already rules the node out. */
function isNoticed(node: string, views: readonly NodeView[]): boolean {
  return views.every((view) => {
    const outlook = failoverOutlook(view);
    return !outlook.ready || !outlook.candidates.includes(node);
  });
}
