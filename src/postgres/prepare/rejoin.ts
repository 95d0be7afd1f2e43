/** The state of one rejoin, and the steps that a rewind and a re-clone share. */

import { existsSync } from "node:fs";
import { basename, join } from "node:path";
import { type Unable, unable } from "../../control/values/unable.js";
import { removeTreeSync } from "../../storage/deletion.js";
import { ownEntries } from "../directory/entries.js";
import type { Layout } from "../directory/layout.js";
import { removeDataIn } from "../directory/strays.js";
import { type ControlFileDetails, ControlFileError, readControlFile } from "../formats/control-file.js";
import { dataMajor } from "../formats/versions.js";
import type { Bytes, ToolOptions } from "../server/tools.js";
import type { RejoinIntent } from "../start-orders.js";
import { stagingPlace } from "../volumes/mounts.js";
import { forgetTablespaceRecords } from "../volumes/records.js";
import { PrepareError } from "./errors.js";
import { installData } from "./install.js";
import { type Kept, type Phase, type PhaseName, readPhase, writeJournal } from "./journal.js";
import type { ToolLock } from "./lock.js";
import { Shadow } from "./shadow.js";
import { findSource, type Source, type SourceRequest, seesInSpace } from "./source.js";
import { placeSpaces, removeIncoming } from "./spaces.js";
import { clearState, hasRewindRecord, notePostponed, type Postponement, readLayout, wasPostponed } from "./state.js";
import type { PrepareOptions, ProgressStep } from "./types.js";

export class Rejoin {
  readonly staging: string;
  readonly stagingNew: string;
  /** An unfinished clone from the backup repository. Unlike other scratch files, it outlasts a killed `prepare`. */
  readonly resumable: string;
  readonly shadow: Shadow;
  readonly tool: ToolOptions & { readonly lockFd: number };
  phase: Phase;
  why = "";
  /** `RejoinIntent.major`. */
  newMajor: number | undefined;
  /** The last result of `findSource`. */
  primary: Source | null = null;

  constructor(
    readonly options: PrepareOptions,
    readonly pgdata: string,
    readonly stateDir: string,
    lock: ToolLock,
  ) {
    const place = stagingPlace(pgdata);
    this.staging = join(place, "staging");
    this.stagingNew = join(place, "staging.new");
    this.resumable = join(place, "staging.backup");
    this.shadow = new Shadow(pgdata, this.staging, () => this.layout().major);
    this.tool = { bindir: options.bindir, lockFd: lock.fd };
    this.phase = { format: 1, kind: "rejoin", phase: "recover", from: null, recovered: false };
  }

  /** True if the node's data is unchanged, in PGDATA or in the staging directory. */
  isIntact(): boolean {
    return ["recover", "move-out", "ready"].includes(this.phase.phase);
  }

  /** True if the data is intact or a rewind of it can be repeated. */
  isRecoverable(): boolean {
    return this.isIntact() || (this.phase.phase === "rewind" && hasRewindRecord(this.stateDir));
  }

  /**
   * Throws to postpone the rejoin, so that the agent requests it again. Returns if it was already postponed for this
   * reason.
   */
  postponeOnce({ token }: RejoinIntent, reason: Postponement, message: string): void {
    if (wasPostponed(this.stateDir, token, reason)) return;
    notePostponed(this.stateDir, token, reason);
    throw new PrepareError("PREPARE_SOURCE_NOT_READY", message);
  }

  /** Returns the databases that a rewind has borrowed to the staged directory. */
  reuniteData(): void {
    if (this.phase.phase === "rewind") this.shadow.giveBack();
  }

  /** Ends the rejoin with the data that the node had. */
  keepData(kept: Kept): void {
    this.removeScratch();
    this.removeResumable();
    if (readPhase(this.stateDir) === null) {
      clearState(this.stateDir, kept, () => {});
      return;
    }
    this.phase = { ...this.phase, kept };
    this.enter("move-in", "staging");
    this.moveIn();
  }

  /** Removes the shadow directory and any unfinished clone. */
  removeScratch(): void {
    this.shadow.remove();
    removeTreeSync(this.stagingNew, "own");
    const layout = readLayout(this.stateDir);
    if (layout !== null) removeIncoming(this.pgdata, layout);
  }

  removeResumable(): void {
    removeTreeSync(this.resumable, "own");
  }

  placeSpaces(source: Source, layout: Layout): Promise<Layout["tablespaces"]> {
    const { tablespaces } = source;
    const sees = (entry: string) => seesInSpace(source, basename(entry));
    return placeSpaces(this.pgdata, layout, { tablespaces, sees }, this.newMajor);
  }

  moveIn(): void {
    this.shadow.remove();
    const from = this.phase.from === "staging.new" ? this.stagingNew : this.staging;
    const { kept } = this.phase;
    // Remove the replication slots, which may point into diverged WAL. The agent creates them again.
    const slots = join(from, "pg_replslot");
    if (kept !== "given-up" && existsSync(slots)) removeDataIn(slots, "replicated");
    installData(this.pgdata, from, ownEntries, (name) => this.step(name));
    removeTreeSync(this.staging, "replicated");
    removeTreeSync(this.stagingNew, "own");
    this.removeResumable();
    if (from === this.stagingNew) forgetTablespaceRecords(this.stateDir);
    this.step("staging-removed");
    clearState(this.stateDir, kept, (name) => this.step(name));
    this.step("done");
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
    const layout = readLayout(this.stateDir);
    if (layout !== null) return layout;
    const message = `${join(this.stateDir, "rejoin.layout")} is missing in phase "${this.phase.phase}": the locations of the tablespaces and pg_wal are unknown`;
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

  enter(phase: PhaseName, from: Phase["from"] = null): void {
    this.phase = { ...this.phase, phase, from };
    writeJournal(this.stateDir, this.phase, this.options.onStep);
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
