/**
 * /events streams the cluster's state as server-sent events. All clients share one timer and one payload, so many cost
 * no more than one. A slow client is disconnected and reconnects by itself. So is one whose
 * token has been revoked.
 *
 * A client gets the state at every tick, unless it asks only for changes, as the status page does. It then gets a small
 * heartbeat while nothing but clocks and WAL positions has changed.
 */

import type { Writable } from "node:stream";
import type { NodeView } from "../control/view/node-view.js";
import { pageEvents, pageState, splitHeartbeat } from "./page-model.js";

const tickMs = 250;
/** Checking access reads the token file. */
const ticksPerAccessCheck = 4;
/** The page takes 2.5 s of silence for a lost connection. */
const ticksPerHeartbeat = 4;
export const maxReaders = 32;
/** The maximum number of chunks queued for a slow reader. */
const maxWaiting = 8;

interface Reader {
  readonly output: Writable;
  readonly isAllowed: () => Promise<boolean>;
  readonly wantsOnlyChanges: boolean;
  /** The last state that it was sent, without the heartbeat's values. */
  known: string;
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
  #history: NodeView["history"] | null = null;

  constructor(view: () => NodeView, takesChanges: () => boolean) {
    this.#view = view;
    this.#takesChanges = takesChanges;
  }

  get readers(): number {
    return this.#readers.size;
  }

  /** @param isAllowed whether the request would still be accepted */
  add(output: Writable, isAllowed: Reader["isAllowed"], wantsOnlyChanges = false): void {
    if (output.destroyed) return;
    const reader = { output, isAllowed, wantsOnlyChanges, known: "", waiting: 0 };
    const view = this.#view();
    this.#send("history", pageEvents(view.history), [reader]);
    this.#sendState(view, [reader]);
    this.#history ??= view.history;
    this.#readers.add(reader);
    output.once("close", () => this.#remove(reader));
    this.#timer ??= setInterval(() => this.#tick(), tickMs);
  }

  #remove(reader: Reader): void {
    this.#readers.delete(reader);
    if (this.#readers.size > 0 || this.#timer === null) return;
    clearInterval(this.#timer);
    this.#timer = null;
    this.#history = null;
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
    if (this.#ticks % ticksPerAccessCheck === 0 && !this.#isChecking) void this.#dropRevoked();
    const view = this.#view();
    if (this.#history !== view.history) this.#send("history", pageEvents(view.history), [...this.#readers]);
    this.#history = view.history;
    this.#sendState(view, [...this.#readers]);
  }

  #sendState(view: NodeView, readers: readonly Reader[]): void {
    const state = pageState(view, this.#takesChanges());
    const { heartbeat, rest } = splitHeartbeat(state);
    const known = JSON.stringify(rest);
    const isCurrent = (reader: Reader) => reader.wantsOnlyChanges && reader.known === known;
    if (this.#ticks % ticksPerHeartbeat === 0) this.#send("heartbeat", heartbeat, readers.filter(isCurrent));
    const outdated = readers.filter((reader) => !isCurrent(reader));
    for (const reader of outdated) reader.known = known;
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
