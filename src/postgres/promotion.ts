/** Leaving recovery. */
import type { Lsn } from "../control/types.js";
import { Deadline, sleep } from "./deadline.js";
import { ServerError } from "./errors.js";
import { rejectingState, writeTimelineSql } from "./observe.js";
import { promoteServer } from "./postmaster.js";
import type { Session } from "./session.js";
import { correctHistory, readForkLsn } from "./timeline-history.js";

/**
 * Asks for the promotion and waits in the server until recovery has ended, looking every millisecond: each one is a part
 * of the outage, and a question from here for each look would take the processor that the promotion needs. The request is
 * repeated: a startup process that has just lost its receiver takes the one signal for the other and sleeps its retry
 * interval without looking. With OR and AND instead of CASE the planner would drop the sleep, which decides nothing.
 */
const requestSql = `
SELECT CASE WHEN pg_is_in_recovery() THEN pg_promote(false) END AS asked,
  CASE WHEN EXISTS (SELECT FROM generate_series(1, 20)
    WHERE CASE WHEN NOT pg_is_in_recovery() THEN true WHEN pg_sleep(0.001) IS NOT NULL THEN NOT pg_is_in_recovery() END)
  THEN ${writeTimelineSql} END AS timeline`;

/** Between two requests to a server that lets nobody in. */
const closedPollMs = 20;

export async function promote(
  session: Session,
  pgdata: string,
  deadlineMs: number,
  parentTimeline: number | null = null,
): Promise<{ readonly timeline: number; readonly forkLsn: Lsn }> {
  const deadline = new Deadline(deadlineMs);
  let timeline = await requestPromotion(session, pgdata);
  while (timeline === null) {
    if (deadline.passed) {
      throw new ServerError("PROMOTION_NOT_DONE", `the server is still in recovery ${deadlineMs} ms after the request`);
    }
    timeline = await requestPromotion(session, pgdata);
  }
  correctHistory(pgdata);
  return { timeline, forkLsn: readForkLsn(pgdata, timeline, parentTimeline) };
}

/** Asks once. @returns the timeline on which the server writes; null: it is still in recovery */
async function requestPromotion(session: Session, pgdata: string): Promise<number | null> {
  try {
    const [row] = await session.query<{ timeline: number | null }>(requestSql);
    return row?.timeline ?? null;
  } catch (error) {
    if (!(error instanceof ServerError)) throw error;
    // Recovery ended between the two functions; the next request says so.
    if (error.sqlState === "55000") return null;
    if (error.sqlState !== rejectingState) throw error;
    // It waits for WAL that nobody has before it lets anybody in, and as a primary it waits for nothing.
    promoteServer(pgdata);
    await sleep(closedPollMs);
    return null;
  }
}
