/**
 * /events streams the cluster's state as server-sent events. All clients share one timer and one payload, so many cost
 * no more than one. A slow client is disconnected and reconnects by itself. So is one whose
 * token has been revoked.
 *
 * A client gets the state at every tick, unless it asks only for changes, as the status page does. It then gets a small
 * heartbeat while nothing but clocks and WAL positions has changed.
 *
 * The status page also asks for a brief stream, which ends with an ID of what the client has. Its next request continues from there.
 */

import { hash } from "node:crypto";
import type { Writable } from "node:stream";
import type { NodeView } from "../control/view/node-view.js";
import { pageEvents, pageState, splitHeartbeat } from "./page-model.js";

const tickMs = 250;
/** Checking access reads the token file. */
const ticksPerAccessCheck = 4;
/** The page takes 2.5 s of silence for a lost connection. */
const ticksPerHeartbeat = 4;
/** The longest that a brief stream keeps a browser's other requests waiting. */
const ticksPerBriefStream = 2;
export const maxReaders = 32;
/** The maximum number of chunks queued for a slow reader. */
const maxWaiting = 8;

interface Reader {
  readonly output: Writable;
  readonly isAllowed: () => Promise<boolean>;
  readonly wantsOnlyChanges: boolean;
  readonly isBrief: boolean;
  /** The digests of the last history and state that it was sent. That of the state leaves out the heartbeat's values. */
  history: string;
  state: string;
  /** The number of chunks that the operating system has not accepted yet. */
  waiting: number;
}

export class EventStream {
  readonly #view: () => NodeView;
  readonly #takesChanges: () => boolean;
  readonly #readers = new Set<Reader>();
  #timer: NodeJS.Timeout | null = null;
  #ticks = 0;
  #isChecking = false;
  #history: { readonly entries: NodeView["history"]; readonly digest: string } | null = null;

  constructor(view: () => NodeView, takesChanges: () => boolean) {
    this.#view = view;
    this.#takesChanges = takesChanges;
  }

  get readers(): number {
    return this.#readers.size;
  }

  /**
   * @param isAllowed whether the request would still be accepted
   * @param after makes the stream brief: the ID that ended the previous one, or an empty string
   */
  add(output: Writable, isAllowed: Reader["isAllowed"], wantsOnlyChanges = false, after: string | null = null): void {
    if (output.destroyed) return;
    const [history = "", state = ""] = after?.split(".") ?? [];
    const reader = { output, isAllowed, wantsOnlyChanges, isBrief: after !== null, history, state, waiting: 0 };
    if (!after) this.#update([reader]);
    this.#readers.add(reader);
    output.once("close", () => this.#remove(reader));
    this.#timer ??= setInterval(() => this.#tick(), tickMs);
  }

  #remove(reader: Reader): void {
    this.#readers.delete(reader);
    if (this.#readers.size > 0 || this.#timer === null) return;
    clearInterval(this.#timer);
    this.#timer = null;
  }

  async #dropRevoked(): Promise<void> {
    this.#isChecking = true;
    for (const reader of [...this.#readers]) {
      if ((await reader.isAllowed().catch(() => false)) || !this.#readers.has(reader)) continue;
      this.#remove(reader);
      reader.output.end();
    }
    this.#isChecking = false;
  }

  #tick(): void {
    this.#ticks += 1;
    this.#update([...this.#readers]);
    if (this.#ticks % ticksPerBriefStream === 0) this.#endBriefStreams();
    if (this.#ticks % ticksPerAccessCheck === 0 && !this.#isChecking) void this.#dropRevoked();
  }

  #endBriefStreams(): void {
    for (const reader of [...this.#readers].filter(({ isBrief }) => isBrief)) {
      this.#remove(reader);
      reader.output.end(`id: ${reader.history}.${reader.state}\n\n`);
    }
  }

  #update(readers: readonly Reader[]): void {
    const view = this.#view();
    this.#sendHistory(view.history, readers);
    this.#sendState(view, readers);
  }

  #sendHistory(entries: NodeView["history"], readers: readonly Reader[]): void {
    if (this.#history?.entries !== entries) this.#history = { entries, digest: digestOf(pageEvents(entries)) };
    const { digest } = this.#history;
    const outdated = readers.filter(({ history }) => history !== digest);
    for (const reader of outdated) reader.history = digest;
    if (outdated.length > 0) this.#send("history", pageEvents(entries), outdated);
  }

  #sendState(view: NodeView, readers: readonly Reader[]): void {
    const state = pageState(view, this.#takesChanges());
    const { heartbeat, rest } = splitHeartbeat(state);
    const digest = digestOf(rest);
    const isCurrent = (reader: Reader) => reader.wantsOnlyChanges && reader.state === digest;
    const isDue = ({ isBrief }: Reader) => this.#ticks % (isBrief ? ticksPerBriefStream : ticksPerHeartbeat) === 0;
    this.#send("heartbeat", heartbeat, readers.filter(isCurrent).filter(isDue));
    const outdated = readers.filter((reader) => !isCurrent(reader));
    for (const reader of outdated) reader.state = digest;
    this.#send("state", state, outdated);
  }

  #send(event: string, data: unknown, readers: readonly Reader[]): void {
    if (readers.length === 0) return;
    const chunk = Buffer.from(`event: ${event}\ndata: ${JSON.stringify(data)}\n\n`);
    for (const reader of readers) {
      if (reader.waiting++ < maxWaiting) reader.output.write(chunk, () => reader.waiting--);
      else {
        this.#remove(reader);
        reader.output.destroy();
      }
    }
  }
}

function digestOf(value: unknown): string {
  return hash("sha256", JSON.stringify(value), "base64url").slice(0, 16);
}
