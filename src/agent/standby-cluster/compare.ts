/** Asks other servers about their WAL, and finds how much of it the local server shares. */
import { describeError } from "../../control/errors.js";
import type { Fork } from "../../control/failover/lineage/lineage.js";
import { commonPoints, type TimelineHistory, type WalPoint } from "../../control/standby-cluster/history.js";
import { NoAnswerError, type RemoteServer } from "../../control/standby-cluster/upstream.js";
import type { Comparison } from "../../control/standby-cluster/verdict.js";
import { expandHosts } from "../../postgres/client/conninfo.js";
import { LoginError } from "../../postgres/client/login-error.js";
import { serverName } from "../../postgres/standby-cluster/remote.js";
import type { UpstreamAccess } from "../../postgres/standby-cluster/types.js";

export interface Survey<T> {
  readonly servers: readonly T[];
  /** One for each host that did not answer, beginning with its name. */
  readonly failures: readonly string[];
  /** The names of those among them that are running, but refused the login or did not answer after it. */
  readonly refusing: readonly string[];
}

/** Asks every host of `dsn` at once. */
export async function survey<T>(dsn: string | null, ask: (dsn: string) => Promise<T>): Promise<Survey<T>> {
  const failures: string[] = [];
  const refusing: string[] = [];
  const answers = (dsn === null ? [] : expandHosts(dsn)).map((hostDsn) =>
    ask(hostDsn).then(
      (server) => [server],
      (error: unknown) => {
        failures.push(`${serverName(hostDsn)}: ${describeError(error)}`);
        if (isRefusal(error)) refusing.push(serverName(hostDsn));
        return [];
      },
    ),
  );
  return { servers: (await Promise.all(answers)).flat(), failures: failures.sort(), refusing: refusing.sort() };
}

/**
 * True if the server is running but did not let us in. That includes one that is starting up, which is classed as
 * unreachable but answers with an SQLSTATE.
 */
export function isRefusal(error: unknown): boolean {
  if (error instanceof NoAnswerError) return true;
  return error instanceof LoginError && (error.reason !== "unreachable" || error.code !== undefined);
}

/** @param end the end of the local WAL, which must not move meanwhile */
export async function compareWith(access: UpstreamAccess, end: WalPoint, source: RemoteServer): Promise<Comparison> {
  const { ancestors } = await access.localHistory(end.timeline);
  // Use the source's ancestors if there is no local history file, as in a restored backup. The comparison below tests
  // that.
  const assumed = source.history.ancestors.filter(({ timeline }) => timeline < end.timeline);
  const own = { ...end, ancestors: ancestors.length > 0 ? ancestors : assumed };
  const target = await access.localHistory();
  for (const point of commonPoints(own, source.history)) {
    // Accept a point whose WAL is missing on either side, because neither streaming nor a rewind can begin there.
    if ((await access.hasSameWal(own, source, point)) !== false) return { own, target, source, shared: point };
  }
  return { own, target, source, shared: null };
}

/** The switch points that lead from `timeline` to the end of `history`. */
export function forksAfter(timeline: number, history: TimelineHistory): Fork[] {
  return history.ancestors
    .map(({ timeline: from, lsn }, index) => ({
      lsn,
      from,
      to: history.ancestors[index + 1]?.timeline ?? history.timeline,
    }))
    .filter(({ from }) => from >= timeline);
}
