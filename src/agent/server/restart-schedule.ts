/** This node's scheduled restart. It is kept in the state directory, so it survives restarts of the agent and the server. */
import * as v from "valibot";
import { describeError } from "../../control/errors.js";
import { latestStartMs } from "../../control/failover/schedule.js";
import type { RestartRequest, ScheduledRestart } from "../../control/state/planned.js";
import { scheduledRestartSchema } from "../../control/state/planned.js";
import type { NodeContext } from "../context.js";
import type { StateStore } from "../environment.js";
import { CommandError } from "../errors.js";

export interface RestartScheduleOptions
  extends Pick<NodeContext, "clock" | "log" | "selfName" | "submit" | "sendGossip"> {
  readonly store: Pick<StateStore, "readFile" | "writeFile">;
}

const scheduleFile = "scheduled-restart.json";
/** The wall clock can be stepped, so no timer runs for longer than this. */
const longestTimerMs = 10_000;
const clearAgainMs = 1000;

export class RestartSchedule {
  readonly #options: RestartScheduleOptions;
  readonly #restart: (request: RestartRequest) => Promise<unknown>;
  #current: ScheduledRestart | null = null;
  #isWriting = false;
  /** Why the schedule that is due could not be removed, and whether history already says that it was skipped. */
  #stuck: { readonly cause: string; isReported: boolean } | null = null;
  #stopTimer: (() => void) | null = null;

  constructor(options: RestartScheduleOptions, restart: (request: RestartRequest) => Promise<unknown>) {
    this.#options = options;
    this.#restart = restart;
  }

  get current(): ScheduledRestart | null {
    return this.#current;
  }

  async load(): Promise<void> {
    const { store, log } = this.#options;
    try {
      const text = await store.readFile(scheduleFile);
      if (text) this.#current = v.parse(scheduledRestartSchema, JSON.parse(text));
    } catch {
      log.warning(`ignoring unreadable file "${scheduleFile}" in the state directory; schedule the restart again`);
    }
    this.#setTimer();
  }

  /** Leaves the schedule to the agent of the next server. */
  serverDetached(): void {
    this.#current = null;
    this.#setTimer();
  }

  requireEmpty(): void {
    const { selfName } = this.#options;
    if (this.#current !== null) {
      const message = `a restart of node "${selfName}" is already scheduled for ${dueText(this.#current)}`;
      throw new CommandError("already-scheduled", message, `Cancel it first: pg_replica flush restart ${selfName}.`);
    }
  }

  async add(restart: ScheduledRestart): Promise<void> {
    this.requireEmpty();
    await this.#save(restart);
  }

  async cancel(): Promise<void> {
    if (this.#current === null) {
      throw new CommandError("not-scheduled", `no restart of node "${this.#options.selfName}" is scheduled`, "");
    }
    await this.#save(null);
  }

  async #save(restart: ScheduledRestart | null): Promise<void> {
    if (this.#isWriting) throw new CommandError("in-progress", "the restart schedule is being changed", "Try again.");
    this.#isWriting = true;
    try {
      await this.#options.store.writeFile(scheduleFile, restart === null ? "" : `${JSON.stringify(restart)}\n`);
      this.#current = restart;
      this.#stuck = null;
    } finally {
      this.#isWriting = false;
    }
    this.#setTimer();
    this.#options.sendGossip();
  }

  #setTimer(): void {
    const { clock } = this.#options;
    const restart = this.#current;
    this.#stopTimer?.();
    if (restart === null) return;
    this.#stopTimer = clock.after(Math.max(1, Math.min(longestTimerMs, restart.dueMs - clock.wallMs())), () => {
      if (clock.wallMs() < restart.dueMs) this.#setTimer();
      else void this.#run(restart);
    });
  }

  async #run(restart: ScheduledRestart): Promise<void> {
    const { dueMs: _, ...request } = restart;
    const stuck = this.#stuck;
    try {
      // The schedule is removed first, so that the next agent cannot repeat the restart.
      await this.#save(null);
    } catch (error) {
      return this.#retry(restart, describeError(error));
    }
    if (stuck?.isReported) return;
    if (this.#isLate(restart)) return this.#skip(restart, stuck?.cause ?? "the node was not running at that time");
    try {
      await this.#restart(request);
    } catch (error) {
      await this.#skip(restart, describeError(error));
    }
  }

  /** A schedule that is still on disk counts as skipped only once it is too late for the next agent to carry it out. */
  async #retry(restart: ScheduledRestart, problem: string): Promise<void> {
    const { clock, log } = this.#options;
    if (this.#current !== restart) return;
    const cause = `could not clear "${scheduleFile}" in the state directory: ${problem}`;
    if (this.#stuck === null) log.warning(`the scheduled restart is delayed: ${cause}`);
    this.#stuck ??= { cause, isReported: false };
    this.#stopTimer = clock.after(clearAgainMs, () => void this.#run(restart));
    if (this.#stuck.isReported || !this.#isLate(restart)) return;
    this.#stuck.isReported = true;
    await this.#skip(restart, cause);
  }

  #isLate({ dueMs }: ScheduledRestart): boolean {
    return this.#options.clock.wallMs() - dueMs > latestStartMs;
  }

  async #skip(restart: ScheduledRestart, cause: string): Promise<void> {
    const { log, selfName, submit } = this.#options;
    const text = `The restart of node ${selfName} scheduled for ${dueText(restart)} was skipped: ${cause}.`;
    log.warning(text);
    await submit({ type: "notice", text });
  }
}

function dueText({ dueMs }: ScheduledRestart): string {
  return new Date(dueMs).toISOString();
}
