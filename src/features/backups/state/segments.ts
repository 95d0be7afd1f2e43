/**
 * Which WAL segments an archive has, as far as its directories have been listed.
 *
 * Over SFTP, pgBackRest needs a round trip for each file that it lists, so listing a week of WAL can take many minutes. A
 * question is therefore answered from as few directories as possible. If it needs one that has not been listed, it throws
 * `ListingNeeded`, and the caller lists that directory and asks again.
 *
 * A listing that is remembered from an earlier reading shows that a segment was archived. It never shows that one is missing,
 * because that segment may have arrived since.
 */
import type { Millis } from "../../../raft/types.js";

export interface DirectoryListing {
  readonly listedAtMs: Millis;
  readonly isRemembered: boolean;
  /** When each segment was archived, by the last eight digits of its name. */
  readonly times: ReadonlyMap<number, Millis>;
}

/** An archive's directories, by the 16 digits with which the names of their segments begin. Null until one is listed. */
export type Directories = ReadonlyMap<string, DirectoryListing | null>;

export class ListingNeeded extends Error {
  constructor(
    readonly directories: Directories,
    readonly directory: string,
    /** True if the question follows a timeline into this directory, and is likely to need the next ones too. */
    readonly continues: boolean,
  ) {
    super(`directory ${directory} of the archive has not been listed`);
  }
}

const hex = (number: number) => number.toString(16).toUpperCase().padStart(8, "0");
export const timelineIn = (directory: string) => Number.parseInt(directory.slice(0, 8), 16);

/** Segments are given by their number, which is their position in the WAL divided by their size. */
export class ArchivedSegments {
  readonly #directories: Directories;
  readonly #perDirectory: number;
  readonly #ignored: readonly number[];

  /**
   * @param directories the caller adds to it after `ListingNeeded`
   * @param ignored timelines that count as having no WAL
   */
  constructor(directories: Directories, segmentBytes: number, ignored: readonly number[] = []) {
    this.#directories = directories;
    this.#perDirectory = 2 ** 32 / segmentBytes;
    this.#ignored = ignored;
  }

  /** Returns undefined if the archive lacks the segment. @throws ListingNeeded */
  archivedAt(timeline: number, segment: number): Millis | undefined {
    const directory = hex(timeline) + hex(Math.floor(segment / this.#perDirectory));
    if (this.#ignored.includes(timeline) || !this.#directories.has(directory)) return undefined;
    const place = segment % this.#perDirectory;
    return this.#directories.get(directory)?.times.get(place) ?? this.#present(directory, place === 0).get(place);
  }

  /** True if the archive has a segment of the timeline, from `first` on. @throws ListingNeeded */
  has(timeline: number, first = 0): boolean {
    const directories = this.#directoriesOf(timeline, first);
    const shows = (directory: string, times: DirectoryListing["times"] | undefined) =>
      [...(times?.keys() ?? [])].some((place) => this.#firstOf(directory) + place >= first);
    return (
      directories.some((directory) => shows(directory, this.#directories.get(directory)?.times)) ||
      directories.some((directory) => shows(directory, this.#present(directory)))
    );
  }

  /** The last segment of the timeline. @throws ListingNeeded */
  last(timeline: number): number | undefined {
    const directory = this.#directoriesOf(timeline).findLast((directory) => this.#present(directory).size > 0);
    return directory === undefined
      ? undefined
      : this.#firstOf(directory) + Math.max(...this.#present(directory).keys());
  }

  /** When the archiving of the timeline began, as far as the archive still shows. @throws ListingNeeded */
  firstArchivedAt(timeline: number): Millis | undefined {
    for (const directory of this.#directoriesOf(timeline)) {
      const remembered = this.#directories.get(directory)?.times;
      const times = remembered?.size ? remembered : this.#present(directory);
      if (times.size > 0) return Math.min(...times.values());
    }
    return undefined;
  }

  /** True if a segment of the timeline, from `first` on, was archived after `sinceMs`. @throws ListingNeeded */
  hasNewer(timeline: number, first: number, sinceMs: Millis): boolean {
    return this.#directoriesOf(timeline, first)
      .toReversed()
      .some((directory) =>
        [...this.#present(directory)].some(
          ([place, atMs]) => this.#firstOf(directory) + place >= first && atMs > sinceMs,
        ),
      );
  }

  /** When each segment of the timeline, from `first` on, was archived. @throws ListingNeeded */
  timesFrom(timeline: number, first: number): Millis[] {
    return this.#directoriesOf(timeline, first).flatMap((directory) =>
      [...this.#present(directory)].flatMap(([place, atMs]) => (this.#firstOf(directory) + place >= first ? atMs : [])),
    );
  }

  /** Those that can hold a segment from `first` on, in order. */
  #directoriesOf(timeline: number, first = 0): string[] {
    if (this.#ignored.includes(timeline)) return [];
    return [...this.#directories.keys()]
      .filter((name) => timelineIn(name) === timeline && this.#firstOf(name) + this.#perDirectory > first)
      .sort();
  }

  #firstOf(directory: string): number {
    return Number.parseInt(directory.slice(8), 16) * this.#perDirectory;
  }

  /** What the directory holds now. */
  #present(directory: string, continues = false): DirectoryListing["times"] {
    const listing = this.#directories.get(directory);
    if (!listing || listing.isRemembered) throw new ListingNeeded(this.#directories, directory, continues);
    return listing.times;
  }
}

/** The timelines that have a directory. */
export function timelinesOf(directories: Directories): number[] {
  return [...new Set([...directories.keys()].map(timelineIn))];
}
