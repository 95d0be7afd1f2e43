/**
 * Lets a new primary archive its timeline once the opening is in the Raft log. Every later promotion then takes a higher number,
 * so the archive never gets two timelines with one number, and a restore never prefers an abandoned promotion. The log itself
 * may have been rolled back, so the archive is asked too.
 */
import { describeError } from "../../control/errors.js";
import { describeTakenTimeline, lastDamageNotice } from "../../control/retention/archive-gaps.js";
import type { ControlState } from "../../control/state/control-state.js";
import { currentHolder, promotionOf } from "../../control/state/queries.js";
import { type Finding, warning } from "../../control/values/findings.js";
import type { Token } from "../../control/values/token.js";
import { tokensEqual } from "../../control/values/token.js";
import type { LocalServer } from "../../postgres/types.js";
import type { TimelineObstacle } from "../../postgres/wal/archived-timelines.js";
import type { NodeContext } from "../context.js";
import { Problems } from "../runtime/logger.js";
import { warnAndRecord } from "./history-notes.js";

export interface ArchivePermitOptions
  extends Pick<NodeContext, "selfId" | "selfName" | "state" | "log" | "clock" | "submit"> {
  readonly server: Pick<LocalServer, "chooseTimeline" | "archivedTimelines">;
  readonly lease: { readonly token: Token | null };
}

const askAgainMs = 10_000;

export class ArchivePermit {
  readonly #options: ArchivePermitOptions;
  readonly #problems: Problems;
  /** Also while the archive is being asked. */
  #permitted: number | null = null;
  #held: { readonly timeline: number; readonly obstacle: TimelineObstacle; readonly atMs: number } | null = null;
  #reported: number | null = null;
  #noticeIndex: number | undefined;

  constructor(options: ArchivePermitOptions) {
    this.#options = options;
    this.#problems = new Problems(options.log, options.clock.now);
  }

  get hasWork(): boolean {
    return currentHolder(this.#options.state()) === this.#options.selfId;
  }

  get findings(): Finding[] {
    const held = this.#held;
    return held !== null && held.timeline === this.#ownTimeline() ? [describeObstacle(held.obstacle)] : [];
  }

  /** Call this when the state changes, and periodically. */
  update(): void {
    this.#heedNotice();
    const timeline = this.#ownTimeline();
    if (timeline === null || timeline === this.#permitted) return;
    if (timeline === this.#held?.timeline && this.#options.clock.now() - this.#held.atMs < askAgainMs) return;
    this.#permitted = timeline;
    this.#permit(timeline).catch((error: unknown) => {
      this.#permitted = null;
      this.#problems.warn(`could not enable archiving of timeline ${timeline}: ${describeError(error)}`);
    });
  }

  /** If the primary has met another history in the archive, its successor must know all numbers of that history. */
  #heedNotice(): void {
    const archive = this.#options.server.archivedTimelines;
    const index = archive && lastDamageNotice(this.#options.state().history)?.index;
    if (index !== undefined && index !== this.#noticeIndex) void archive?.refresh();
    this.#noticeIndex = index;
  }

  #ownTimeline(): number | null {
    const state = this.#options.state();
    if (state.phase.kind !== "steady" || !tokensEqual(this.#options.lease.token, state.current)) return null;
    return promotionOf(state, state.current)?.timeline ?? null;
  }

  async #permit(timeline: number): Promise<void> {
    const { server, clock } = this.#options;
    const state = this.#options.state();
    const archive = server.archivedTimelines;
    const obstacle = archive ? await archive.obstacleTo(ownTimelines(state), state.archive?.fromTimeline) : null;
    if (this.#permitted !== timeline) return;
    this.#held = obstacle && { timeline, obstacle, atMs: clock.now() };
    if (obstacle === null) return server.chooseTimeline?.(timeline);
    this.#permitted = null;
    this.#problems.warn(describeObstacle(obstacle).problem);
    if (obstacle.kind !== "taken" || obstacle.timeline === this.#reported) return;
    const forkLsn = state.promotions.findLast((one) => one.timeline === obstacle.timeline)?.forkLsn ?? "0/0";
    const outcome = await warnAndRecord(this.#options, describeTakenTimeline(obstacle.timeline, forkLsn));
    if (outcome.ok) this.#reported = obstacle.timeline;
  }
}

/** Those that the primary has opened since another node, a restore or an upgrade had the database. Nobody else has archived them. */
function ownTimelines(state: ControlState): number[] {
  const { promotions } = state;
  const afterOther = promotions.findLastIndex(({ holder }) => holder !== currentHolder(state)) + 1;
  const first = promotions.findLastIndex(({ parent }) => parent === null);
  return promotions.slice(Math.max(afterOther, first)).flatMap(({ timeline }) => timeline ?? []);
}

function describeObstacle(obstacle: TimelineObstacle): Finding {
  const [cause, fix] =
    obstacle.kind === "taken"
      ? [
          `the archive has timeline ${obstacle.timeline} from another history, as after a rollback to a snapshot`,
          "Switch over to another node, or change to a new archive. Then take a new backup.",
        ]
      : [
          `it could not ask the archive which timelines it has (${obstacle.why})`,
          "Check that this node reaches the archive.",
        ];
  return warning("archive", "timeline", `this server is not archiving, because ${cause}`, fix);
}
