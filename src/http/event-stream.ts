/**
 * /events streams the cluster's state as server-sent events. All clients share one timer and one payload, so many cost
 * no more than one. A slow client is disconnected and reconnects by itself. So is one whose
 * token has been revoked.
 */

import type { Writable } from "node:stream";
import type { NodeView } from "../control/view/node-view.js";
import { pageEvents, pageState } from "./page-model.js";

const tickMs = 250;
/** Checking access reads the token file. */
const ticksPerAccessCheck = 4;
export const maxReaders = 32;
/** The maximum number of chunks queued for a slow reader. */
const maxWaiting = 8;

interface Reader {
  readonly output: Writable;
  readonly isAllowed: () => Promise<boolean>;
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
  add(output: Writable, isAllowed: Reader["isAllowed"]): void {
    if (output.destroyed) return;
    const reader = { output, isAllowed, waiting: 0 };
    const view = this.#view();
    this.#send("history", pageEvents(view.history), [reader]);
    this.#send("state", pageState(view, this.#takesChanges()), [reader]);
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
    if (this.#history !== view.history) this.#send("history", pageEvents(view.history));
    this.#history = view.history;
    this.#send("state", pageState(view, this.#takesChanges()));
  }

  #send(event: string, data: unknown, readers: Iterable<Reader> = this.#readers): void {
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
