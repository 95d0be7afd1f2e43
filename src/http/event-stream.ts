/**
 * /events streams the cluster's state as server-sent events. All clients share one timer and one payload, so many cost
 * no more than one. A slow client is disconnected and reconnects by itself. So is one whose
 * token has been revoked.
 */
import type { NodeView } from "../control/view/node-view.js";
import { pageEvents, pageState } from "./page-model.js";
import { always, json, toResponse } from "./responses.js";

const tickMs = 250;
/** Checking access reads the token file. */
const ticksPerAccessCheck = 4;
const maxReaders = 32;
/** The maximum number of chunks queued for a slow reader. */
const maxWaiting = 8;

type Reader = ReadableStreamDefaultController<Uint8Array>;
type AccessCheck = () => Promise<boolean>;

export class EventStream {
  readonly #view: () => NodeView;
  readonly #takesChanges: () => boolean;
  readonly #readers = new Map<Reader, AccessCheck>();
  readonly #encoder = new TextEncoder();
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

  /** @param headers additional response headers @param isAllowed whether the request would still be accepted */
  open(headers: Readonly<Record<string, string>>, isAllowed: AccessCheck): Response {
    if (this.#readers.size >= maxReaders) {
      return toResponse(
        json(503, {
          error: "too-many",
          message: `too many event stream clients on this node (limit ${maxReaders})`,
        }),
      );
    }
    let reader: Reader | null = null;
    const stream = new ReadableStream<Uint8Array>(
      {
        start: (controller) => {
          reader = controller;
          const view = this.#view();
          this.#history ??= view.history;
          controller.enqueue(this.#encode("history", pageEvents(view.history)));
          controller.enqueue(this.#encode("state", pageState(view, this.#takesChanges())));
          this.#add(controller, isAllowed);
        },
        cancel: () => {
          if (reader !== null) this.#remove(reader);
        },
      },
      new CountQueuingStrategy({ highWaterMark: maxWaiting }),
    );
    return new Response(stream, {
      headers: {
        "Content-Type": "text/event-stream; charset=utf-8",
        ...always,
        ...headers,
      },
    });
  }

  #add(reader: Reader, isAllowed: AccessCheck): void {
    this.#readers.set(reader, isAllowed);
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
    for (const [reader, isAllowed] of [...this.#readers]) {
      if ((await isAllowed().catch(() => false)) || !this.#readers.has(reader)) continue;
      this.#remove(reader);
      reader.close();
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

  #send(event: string, data: unknown): void {
    const chunk = this.#encode(event, data);
    for (const reader of [...this.#readers.keys()]) {
      if ((reader.desiredSize ?? 0) > 0) reader.enqueue(chunk);
      else {
        this.#remove(reader);
        reader.error(new Error("the client is reading too slowly"));
      }
    }
  }

  #encode(event: string, data: unknown): Uint8Array {
    return this.#encoder.encode(`event: ${event}\ndata: ${JSON.stringify(data)}\n\n`);
  }
}
