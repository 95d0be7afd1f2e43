/**
 * The history files in pg_wal, and the segments in which timelines begin. A receiver fetches such a segment again from
 * its start, so a restart or promotion in between finds it incomplete. The repairs are the product's own code.
 */

import { historyForks, segmentName, timelineName, timelineOf } from "../../../src/postgres/formats/wal-chain.js";
import { forkSegments } from "../../../src/postgres/wal/switch-segment.js";
import {
  hasAbandonedSwitch,
  isBypassed,
  placeholderHistory,
  withoutUnreached,
} from "../../../src/postgres/wal/timeline-history.js";
import { type Branch, toLsn } from "./wal.js";

export class WalFiles {
  readonly #size: number;
  /** The recovery target timeline. */
  #aim = 1;
  /** History files by timeline. */
  readonly #histories = new Map<number, string>();
  /** The number of records in each segment that contains a timeline switch. */
  readonly #lengths = new Map<string, number>();
  /** The newest branch that was received or written here. */
  #branch: Branch;
  #missing = 0;

  constructor(segmentRecords: number, branch: Branch) {
    this.#size = segmentRecords;
    this.#branch = branch;
  }

  /** The files of staged data, which has the true history of each timeline that leads to `branch`. */
  static staged(segmentRecords: number, branch: Branch): WalFiles {
    const files = new WalFiles(segmentRecords, branch);
    const historyOf = ({ parent, forkAt }: Branch): string =>
      parent === null ? "" : `${historyOf(parent)}${parent.timeline}\t${toLsn(forkAt)}\tstaged\n`;
    for (let at = branch; at.parent !== null; at = at.parent) files.#histories.set(at.timeline, historyOf(at));
    files.#aim = branch.timeline;
    files.#keep(files.#nameOf(branch.timeline, branch.forkAt), branch.forkAt % segmentRecords);
    return files;
  }

  copy(): WalFiles {
    const copy = new WalFiles(this.#size, this.#branch);
    copy.#aim = this.#aim;
    copy.#missing = this.#missing;
    for (const [timeline, history] of this.#histories) copy.#histories.set(timeline, history);
    for (const [name, length] of this.#lengths) copy.#lengths.set(name, length);
    return copy;
  }

  describe(): string {
    const histories = [...this.#histories].map(
      ([timeline, text]) => `${timeline}: ${historyForks(text).map((fork) => `${fork.timeline} to ${fork.lsn}`)}`,
    );
    const segments = [...this.#lengths].map(([name, length]) => `${name}: ${length}`);
    return `aim for ${this.#aim}; histories {${histories.join("; ")}}; segments {${segments.join(", ")}}`;
  }

  // ---- histories

  historyOf(timeline: number): string {
    return this.#histories.get(timeline) ?? "";
  }

  /** A receiver fetches the histories up to its upstream's timeline that it lacks, and trusts those that it has. */
  fetchHistories(upstream: WalFiles): void {
    for (const [timeline, history] of upstream.#histories) {
      if (timeline <= upstream.#branch.timeline && !this.#histories.has(timeline))
        this.#histories.set(timeline, history);
    }
  }

  /** When a stream ends, the server targets the newest timeline if it can reach it from `position`. */
  retarget(position: number): void {
    const newest = this.newest;
    const left = historyForks(this.historyOf(newest)).find(({ timeline }) => timeline === this.#aim);
    if (left !== undefined && left.lsn >= position) this.#aim = newest;
  }

  /** Models `forgetBypassedTimelines`. */
  forgetBypassed(timeline: number, position: number): void {
    const unreached = placeholderHistory(this.historyOf(timeline), timeline);
    for (const [later, history] of this.#histories) {
      if (isBypassed(history, timeline, BigInt(position))) this.#histories.set(later, unreached);
    }
  }

  /** Models `isAtAbandonedSwitch`. */
  isAtAbandonedSwitch(timeline: number, position: number): boolean {
    return hasAbandonedSwitch((later) => this.historyOf(later), timeline, BigInt(position));
  }

  /** Models `reserveTimelines`, which keeps a promotion from reusing a number up to `newest`. */
  reserve(newest: number): void {
    const own = Math.max(1, ...this.#histories.keys());
    const unreached = placeholderHistory(this.historyOf(own), own);
    for (let timeline = own + 1; timeline <= newest; timeline++) this.#histories.set(timeline, unreached);
  }

  /** `prepare` removes the history files of timelines that the server never reached. */
  forgetAfter(branch: Branch): void {
    for (const timeline of this.#histories.keys()) if (timeline > branch.timeline) this.#histories.delete(timeline);
    this.#aim = branch.timeline;
    this.#branch = branch;
    this.#missing = 0;
  }

  /** The server probes timeline numbers in order and stops at the first gap. */
  get newest(): number {
    let newest = this.#aim;
    while (this.#histories.has(newest + 1)) newest++;
    return newest;
  }

  /** The timeline on which the server expects the record after `position`. */
  timelineAfter(position: number): number {
    const forks = historyForks(this.historyOf(this.#aim));
    return forks[forks.findLastIndex(({ lsn }) => lsn <= position) + 1]?.timeline ?? this.#aim;
  }

  // ---- segments

  isOn(branch: Branch): boolean {
    return this.#branch === branch;
  }

  /** The receiver begins the file of another timeline. */
  turnTo(branch: Branch, position: number): void {
    const { parent, forkAt, timeline } = branch;
    this.#branch = branch;
    this.#missing = 0;
    if (parent === null || position !== forkAt) return;
    this.#lengths.set(this.#nameOf(parent.timeline, forkAt), forkAt % this.#size);
    const name = this.#nameOf(timeline, forkAt);
    this.#keep(name, this.#lengths.get(name) ?? 0);
  }

  #keep(name: string, length: number): void {
    this.#lengths.set(name, length);
    const { forkAt, timeline } = this.#branch;
    if (name === this.#nameOf(timeline, forkAt)) this.#missing = Math.max(0, (forkAt % this.#size) - length);
  }

  #nameOf(timeline: number, position: number): string {
    const size = BigInt(this.#size);
    return segmentName(timeline, BigInt(position) / size, size);
  }

  /** The number of records still to be received again in the newest timeline's first segment. */
  get missing(): number {
    return this.#missing;
  }

  /** The end of WAL that a restart would find. */
  get end(): number {
    return this.missing === 0 ? Number.POSITIVE_INFINITY : this.#branch.forkAt - this.missing;
  }

  receiveAgain(): void {
    const { forkAt, timeline } = this.#branch;
    const name = this.#nameOf(timeline, forkAt);
    const length = (this.#lengths.get(name) ?? 0) + Math.ceil(this.#size / 4);
    this.#keep(name, Math.min(length, forkAt % this.#size));
  }

  /** The repair that the product makes before each start and promotion. */
  complete(): void {
    const histories = [...this.#histories.keys()].map((timeline) => `${timelineName(timeline)}.history`);
    const files = forkSegments([...histories, ...this.#lengths.keys()], BigInt(this.#size), (name) =>
      this.historyOf(timelineOf(name)),
    );
    for (const { source, target, length } of files) {
      const there = Math.min(length, this.#lengths.get(source) ?? 0);
      this.#keep(target, Math.max(there, this.#lengths.get(target) ?? 0));
    }
  }

  /** A restart targets the newest timeline even if it is unreachable. */
  started(): void {
    this.#aim = this.newest;
  }

  /** PostgreSQL names its target timeline as the parent, even if replay never reached it. */
  promoted(branch: Branch): { readonly namedUnreached: boolean } {
    const { forkAt, timeline } = branch;
    const history = `${this.historyOf(this.#aim)}\n${this.#aim}\t${toLsn(forkAt)}\tno recovery target specified\n`;
    this.#histories.set(timeline, withoutUnreached(history));
    const namedUnreached = historyForks(history).some(({ lsn }) => lsn > forkAt);
    this.#aim = timeline;
    this.turnTo(branch, forkAt);
    this.#keep(this.#nameOf(timeline, forkAt), forkAt % this.#size);
    return { namedUnreached };
  }
}
