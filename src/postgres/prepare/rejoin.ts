/** The state of one rejoin, and the steps that a rewind and a re-clone share. */

import { existsSync } from "node:fs";
import { basename, join } from "node:path";
import { type Unable, unable } from "../../control/values/unable.js";
import type { RejoinIntent } from "../../lifecycle/order.js";
import {
  isIntact,
  type Layout,
  type Lifecycle,
  type Postponement,
  postponed,
  type RejoinJournal,
  wasPostponed,
} from "../../lifecycle/record.js";
import { Repair } from "../../lifecycle/repair.js";
import { removeTreeSync } from "../../storage/deletion.js";
import { updateLifecycle } from "../../storage/lifecycle-file.js";
import { ownEntries } from "../directory/entries.js";
import { removeDataIn } from "../directory/strays.js";
import { type ControlFileDetails, ControlFileError, readControlFile } from "../formats/control-file.js";
import { dataMajor } from "../formats/versions.js";
import type { Bytes, ToolOptions } from "../server/tools.js";
import { stagingPlace } from "../volumes/mounts.js";
import { forgetTablespaceRecords } from "../volumes/records.js";
import { PrepareError } from "./errors.js";
import { installData } from "./install.js";
import type { ToolLock } from "./lock.js";
import { Shadow } from "./shadow.js";
import { findSource, type Source, type SourceRequest, seesInSpace } from "./source.js";
import { placeSpaces, removeIncoming } from "./spaces.js";
import { hasRewindRecord } from "./state.js";
import type { PrepareOptions, PrepareOutcome, ProgressStep } from "./types.js";

export class Rejoin extends Repair {
  readonly staging: string;
  readonly stagingNew: string;
  /** An unfinished clone from the backup repository. Unlike other scratch files, it outlasts a killed `prepare`. */
  readonly resumable: string;
  readonly shadow: Shadow;
  readonly tool: ToolOptions & { readonly lockFd: number };
  /** `RejoinIntent.major`. */
  readonly newMajor: number | undefined;
  outcome: PrepareOutcome;
  /** The last result of `findSource`. */
  primary: Source | null = null;

  constructor(
    readonly options: PrepareOptions,
    readonly pgdata: string,
    readonly stateDir: string,
    lock: ToolLock,
    record: Lifecycle,
  ) {
    super(
      record,
      (change) => updateLifecycle(stateDir, change),
      (phase) => options.onStep?.(`phase:${phase}`),
    );
    const place = stagingPlace(pgdata);
    this.staging = join(place, "staging");
    this.stagingNew = join(place, "staging.new");
    this.resumable = join(place, "staging.backup");
    this.shadow = new Shadow(pgdata, this.staging, () => this.layout().major);
    this.tool = { bindir: options.bindir, lockFd: lock.fd };
    this.newMajor = record.order?.major;
    this.outcome =
      this.journal?.kept === "given-up"
        ? { action: "given-up", why: "an earlier run abandoned the rejoin", sourceNode: null }
        : { action: "finished", why: "an earlier run had done the work", sourceNode: null };
  }

  isIntact(): boolean {
    return isIntact(this.record);
  }

  /** True if the data is intact or a rewind of it can be repeated. */
  isRecoverable(): boolean {
    return this.isIntact() || (this.journal?.phase === "rewind" && hasRewindRecord(this.stateDir));
  }

  /**
   * Throws to postpone the rejoin, so that the agent requests it again. Returns if it was already postponed for this
   * reason.
   */
  async postponeOnce(intent: RejoinIntent, reason: Postponement, message: string): Promise<void> {
    if (wasPostponed(this.record, intent.token, reason)) return;
    await this.notePostponed(intent, reason);
    throw new PrepareError("PREPARE_SOURCE_NOT_READY", message);
  }

  notePostponed({ token }: RejoinIntent, reason: Postponement): Promise<void> {
    return this.update((record) => postponed(record, token, reason));
  }

  /** Returns the databases that a rewind has borrowed to the staged directory. */
  reuniteData(): void {
    if (this.journal?.phase === "rewind") this.shadow.giveBack();
  }

  /** Removes the shadow directory and any unfinished clone. */
  removeScratch(): void {
    this.shadow.remove();
    removeTreeSync(this.stagingNew, "own");
    const { layout } = this.record;
    if (layout !== undefined) removeIncoming(this.pgdata, layout);
  }

  removeResumable(): void {
    removeTreeSync(this.resumable, "own");
  }

  placeSpaces(source: Source, layout: Layout): Promise<Layout["tablespaces"]> {
    const { tablespaces } = source;
    const sees = (entry: string) => seesInSpace(source, basename(entry));
    return placeSpaces(this.pgdata, layout, { tablespaces, sees }, this.newMajor);
  }

  moveIn({ from: name, kept }: RejoinJournal): void {
    this.shadow.remove();
    const from = name === "staging.new" ? this.stagingNew : this.staging;
    // Remove the replication slots, which may point into diverged WAL. The agent creates them again.
    const slots = join(from, "pg_replslot");
    if (kept !== "given-up" && existsSync(slots)) removeDataIn(slots, "replicated");
    installData(this.pgdata, from, ownEntries, (step) => this.step(step));
    removeTreeSync(this.staging, "replicated");
    removeTreeSync(this.stagingNew, "own");
    this.removeResumable();
    if (from === this.stagingNew) forgetTablespaceRecords(this.stateDir);
    this.step("staging-removed");
    this.info("the data directory is ready to start as a standby");
  }

  async findSource(intent: RejoinIntent, check?: SourceRequest["check"]): Promise<Source> {
    this.primary = await findSource({
      intent,
      check,
      major: intent.major ?? this.major(),
      startedAt: this.isIntact() ? intent.sourceStartedAt : undefined,
      needsAnySource: !this.isIntact(),
      deadlineMs: this.isIntact() ? (this.options.giveUpAfterMs ?? 5000) : (this.options.sourceDeadlineMs ?? 60_000),
      log: (message) => this.info(message),
    });
    return this.primary;
  }

  major(): number {
    return dataMajor(this.pgdata) || dataMajor(this.staging) || this.layout().major;
  }

  layout(): Layout {
    if (this.record.layout !== undefined) return this.record.layout;
    const message = `the locations of the tablespaces and pg_wal are not recorded in ${this.stateDir}`;
    throw new PrepareError("PREPARE_BAD_PHASE", message);
  }

  /** Reads pg_control. If the file is unreadable or damaged, returns that as the reason for a re-clone. */
  readControl(directory: string): ControlFileDetails | Unable {
    try {
      return readControlFile(directory);
    } catch (error) {
      if (error instanceof ControlFileError) return unable(error.message);
      throw error;
    }
  }

  progress(step: ProgressStep): (progress: Bytes) => void {
    let shown = -1;
    return (progress) => {
      this.options.onProgress?.(step, progress);
      const percent = progress.totalBytes === 0 ? 0 : Math.floor((100 * progress.doneBytes) / progress.totalBytes);
      if (percent < shown + 5 && percent !== 100) return;
      if (percent === shown) return;
      shown = percent;
      const mebibytes = (bytes: number) => Math.round(bytes / 1_048_576);
      this.info(`${step}: ${percent}% (${mebibytes(progress.doneBytes)} of ${mebibytes(progress.totalBytes)} MiB)`);
    };
  }

  step(name: string): void {
    this.options.onStep?.(name);
  }

  info(message: string): void {
    this.options.log("info", message);
  }
}
