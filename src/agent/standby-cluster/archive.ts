/** Holds a forced promotion back while the upstream's archive has more WAL, because the promotion turns the archive off. */
import { describeError } from "../../control/errors.js";
import type { StandbyCluster } from "../../control/state/standby.js";
import type { ServerObservation } from "../../postgres/observation.js";
import type { ArchiveRequest, ArchiveState } from "../../postgres/standby-cluster/types.js";
import type { NodeId } from "../../raft/types.js";
import { CommandError } from "../errors.js";
import { type Clock, sleep, withTimeout } from "../runtime/clock.js";

export type AskArchive = (request: ArchiveRequest) => Promise<ArchiveState>;

/** A slow archive takes longer than a request may, so its answer is kept for the repeated request. */
const pending = new WeakMap<AskArchive, Promise<ArchiveState & { readonly atMs: number }>>();
const waitMs = 2000;
const keptMs = 10_000;
/** Each question fetches a segment, and competes with recovery for the link. */
const pauseMs = 1000;

export function archiveRequest(
  { upstream: { restoreCommand: command }, leader }: StandbyCluster,
  selfId: NodeId,
  seen: ServerObservation | null,
): ArchiveRequest | null {
  const { timeline, replayLsn: lsn } = seen ?? {};
  return command && timeline && lsn ? { command, end: { timeline, lsn }, isLeader: leader === selfId } : null;
}

/** @returns a warning if the archive cannot be read @throws CommandError while it may have more WAL */
export async function requireArchiveFetched(clock: Clock, ask: AskArchive, request: ArchiveRequest): Promise<string[]> {
  const answer =
    pending.get(ask) ??
    ask(request)
      .catch((error: unknown) => ({ kind: "unreadable", why: describeError(error) }) as const)
      .then((state) => ({ ...state, atMs: clock.now() }));
  pending.set(ask, answer);
  const found = await withTimeout(clock, waitMs, answer);
  if (found !== undefined) {
    pending.delete(ask);
    if (clock.now() - found.atMs > keptMs) return requireArchiveFetched(clock, ask, request);
    if (found.kind === "exhausted") return [];
    if (found.kind === "unreadable") return [`the upstream's archive may have more commits, but ${found.why}`];
    await sleep(clock, pauseMs);
  }
  const more = found === undefined ? "is still being read" : `also has ${found.name}`;
  const hint = "Try again with a longer --timeout. To give up the commits in the archive, add --force.";
  throw new CommandError("replaying", `WAL is replayed up to ${request.end.lsn}, but the archive ${more}`, hint);
}
