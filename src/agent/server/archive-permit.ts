/**
 * Lets a new primary archive its timeline once the opening is in the Raft log. Every later promotion then takes a higher number,
 * so the archive never gets two timelines with one number, and a restore never prefers an abandoned promotion. The log itself
 * may have been rolled back, so the archive is asked too.
 */
import { describeError } from "../../control/errors.js";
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

interface HeldTimeline {
  readonly timeline: number;
  readonly obstacle: TimelineObstacle;
  /** When the last question ended. */
  readonly atMs: number;
}

export class ArchivePermit {
  readonly #options: ArchivePermitOptions;
  readonly #problems: Problems;
  /** Also while the archive is being asked. */
  #permitted: number | null = null;
  #held: HeldTimeline | null = null;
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
    return held !== null && held.timeline === this.#ownTimeline() ? [describeHold(held)] : [];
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

  /** A notice may say that the primary has met another history in the archive. Its successor must know all numbers of that history. */
  #heedNotice(): void {
    const archive = this.#options.server.archivedTimelines;
    const index = archive && this.#options.state().history.findLast(({ kind }) => kind === "notice")?.index;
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
    const archive = server.archivedTimelines;
    const obstacle = archive ? await archive.obstacleTo(timeline, this.#options.state().archive?.fromTimeline) : null;
    if (this.#permitted !== timeline) return;
    if (obstacle === null) {
      this.#held = null;
      return server.chooseTimeline?.(timeline);
    }
    this.#held = { timeline, obstacle, atMs: clock.now() };
    this.#permitted = null;
    this.#problems.warn(describeHold(this.#held).problem);
    if (obstacle.kind !== "taken" || timeline === this.#reported) return;
    const what = `does not archive timeline ${timeline}, because the archive has that number from another history`;
    if ((await warnAndRecord(this.#options, what)).ok) this.#reported = timeline;
  }
}

function describeHold({ timeline, obstacle }: HeldTimeline): Finding {
  const [cause, fix] =
    obstacle.kind === "taken"
      ? [
          `the archive has timeline ${timeline} from another history, as after a rollback to a snapshot`,
          "Switch over to another node, or restart this one if there is no other. Then take a new backup.",
        ]
      : [
          `it could not ask the archive which timelines it has (${obstacle.why})`,
          'Make the archive reachable from this node. If it is lost, run "pg_replica backup setup" again, or "pg_replica backup disable". With commands of your own, correct or remove both archive_command and restore_command.',
        ];
  return warning("archive", "timeline", `this server is not archiving, because ${cause}`, fix);
}
