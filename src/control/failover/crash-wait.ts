/** The check and the clock of `pg_replica.crash_recovery_timeout`. `election/wait-for-commits.ts` has the wait that it limits. */
import type { Millis, NodeId } from "../../raft/types.js";
import type { ControlState } from "../state/control-state.js";
import { isElectable, memberById } from "../state/queries.js";
import { type Finding, warning } from "../values/findings.js";
import type { Token } from "../values/token.js";
import { tokensEqual } from "../values/token.js";

/** Warn about a crash_recovery_timeout below this. Only a small, idle server restarts and recovers in less time. */
const shortestUsefulTimeoutMs = 5000;

/** Warns if a crash of this node as the primary would be slow, or would lose commits. A time limit of zero is a deliberate choice. */
export function checkCrashWait(
  state: ControlState,
  selfId: NodeId,
  timeoutMs: Millis,
  isAuthenticated = true,
): Finding[] {
  if (state.durability.mode === "quorum" || !isElectable(memberById(state, selfId))) return [];
  if (!isAuthenticated && state.members.length > 1) {
    const problem =
      "the nodes do not authenticate each other, so this one cannot hand its last WAL to a standby after a crash";
    return [warning("crash", "pg_replica.secret_file", problem, "Give all nodes a shared secret or certificates.")];
  }
  if (timeoutMs === 0 || timeoutMs >= shortestUsefulTimeoutMs) return [];
  const problem = `${timeoutMs} ms is too short for crash recovery, so a crash of this server as the primary can lose commits`;
  const fix = "Raise pg_replica.crash_recovery_timeout. A number without a unit is in milliseconds.";
  return [warning("crash", "pg_replica.crash_recovery_timeout", problem, fix)];
}

/** Tracks `LeaderInput.outageSinceMs`. It runs on every node, so that a change of leader does not restart the wait. */
export class OutageClock {
  /** Null in the steady phase. */
  sinceMs: Millis | null = null;
  #lastOpened: Token | null = null;

  note({ phase, promotions }: ControlState, now: Millis): void {
    if (phase.kind === "steady") {
      this.sinceMs = null;
      return;
    }
    // Restart the clock if another primary has opened. A node that catches up on the log can go from one outage to the
    // next without seeing the steady phase.
    const lastOpened = promotions.findLast(({ hasOpened }) => hasOpened === true)?.token ?? null;
    if (this.sinceMs === null || !tokensEqual(lastOpened, this.#lastOpened)) this.sinceMs = now;
    this.#lastOpened = lastOpened;
  }
}
