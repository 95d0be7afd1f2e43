/**
 * What is in a server's pg_wal beside its WAL: the timelines that it has heard of, and the segments in which timelines begin.
 * A receiver gets such a segment again from its first byte, into a file named after the new timeline; whoever starts or promotes
 * the server meanwhile finds only what that file holds. What is done about it is the product's own code.
 */

import { historyForks, segmentName } from "../../src/postgres/prepare/wal-chain.js";
import { forkSegments } from "../../src/postgres/wal/switch-segment.js";
import { withoutUnreached } from "../../src/postgres/wal/timeline-history.js";
import { type Branch, toLsn } from "./wal.js";

export class WalFiles {
  readonly #size: number;
  /** The timeline that recovery aims for: the newest one that the server had heard of when it looked last. */
  #aim = 1;
  /** History files by timeline. */
  readonly #histories = new Map<number, string>();
  /** Files of segments in which a timeline begins or is left: how many records are there. */
  readonly #lengths = new Map<string, number>();
  /** The newest branch that was received or written here. */
  #branch: Branch;
  #missing = 0;

  constructor(segmentRecords: number, branch: Branch) {
    this.#size = segmentRecords;
    this.#branch = branch;
  }

  /** Of a data directory that is copied or kept. */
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

  /** Whenever a stream ends the server looks for a newer timeline, and takes one that leads on from where it is. */
  retarget(position: number): void {
    const newest = this.newest;
    const left = historyForks(this.historyOf(newest)).find(({ timeline }) => timeline === this.#aim);
    if (left !== undefined && left.lsn >= position) this.#aim = newest;
  }

  /** `prepare` removes the history files of timelines that the server never reached. */
  forgetAfter(branch: Branch): void {
    for (const timeline of this.#histories.keys()) if (timeline > branch.timeline) this.#histories.delete(timeline);
    this.#aim = branch.timeline;
    this.#branch = branch;
    this.#missing = 0;
  }

  /** That the server can find: it looks for one number after the other. */
  get newest(): number {
    let newest = this.#aim;
    while (this.#histories.has(newest + 1)) newest++;
    return newest;
  }

  /** On which the server expects what comes after `position`. */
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

  /** Records of the newest timeline's first segment that are not here again yet. */
  get missing(): number {
    return this.#missing;
  }

  /** Where the WAL ends that a start finds. */
  get end(): number {
    return this.missing === 0 ? Number.POSITIVE_INFINITY : this.#branch.forkAt - this.missing;
  }

  /** A part of them arrives. */
  receiveAgain(): void {
    const { forkAt, timeline } = this.#branch;
    const name = this.#nameOf(timeline, forkAt);
    const length = (this.#lengths.get(name) ?? 0) + Math.ceil(this.#size / 4);
    this.#keep(name, Math.min(length, forkAt % this.#size));
  }

  /** What the product does before each start and each promotion. */
  complete(): void {
    const newest = Math.max(1, ...this.#histories.keys());
    const files = forkSegments(this.historyOf(newest), newest, BigInt(this.#size), (name) => this.#lengths.has(name));
    for (const { source, target, length } of files) {
      const there = Math.min(length, this.#lengths.get(source) ?? 0);
      this.#keep(target, Math.max(there, this.#lengths.get(target) ?? 0));
    }
  }

  /** A start looks for the newest timeline without asking whether it leads on. */
  started(): void {
    this.#aim = this.newest;
  }

  /** PostgreSQL names the timeline that it was aiming for as the parent, and copies what the segment has up to there. */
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
