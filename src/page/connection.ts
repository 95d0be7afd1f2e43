/**
 * Receives the events of the node that served the page, or of another member while that node is down.
 *
 * A browser opens at most six connections to a node for all its tabs, and queues any further request. So no request of the page
 * lasts: the node ends each stream within half a second, and the next one continues it.
 */
import type { PageEvent, PageHeartbeat, PageState } from "../http/page-model.js";
import { readEvents, type ServerEvent } from "./event-source.js";

export interface ConnectionEvents {
  /** @param isHome true if it comes from the node that served the page */
  onState(state: PageState, isHome: boolean): void;
  onHistory(events: readonly PageEvent[]): void;
  onLost(): void;
}

/** An event arrives at least once a second, so this much silence means that the connection is lost. */
const silenceMs = 2500;
const retryMs = 400;
/** How often to retry the page's own node while connected to another. */
const homeEveryMs = 2000;

function withHeartbeat(state: PageState, { members, retainedBytes, ...others }: PageHeartbeat): PageState {
  return {
    ...state,
    ...others,
    members: state.members.map((member, index) => ({ ...member, ...members[index] })),
    slots: state.slots.map((slot, index) => ({ ...slot, retainedBytes: retainedBytes[index] ?? null })),
  };
}

export class Connection {
  readonly #events: ConnectionEvents;
  readonly #token: () => string | null;
  #origins: readonly string[] = [location.origin];
  #origin = location.origin;
  /** Ends the requests to `#origin`. */
  #attempt = new AbortController();
  /** The attempts that have failed since the last event. */
  #failures = 0;
  #watchdog = 0;
  #state: PageState | null = null;

  /** @param token the HTTP token, which goes only to the page's own node */
  constructor(events: ConnectionEvents, token: () => string | null) {
    this.#events = events;
    this.#token = token;
  }

  /** Connects, and returns to the page's own node whenever it becomes available. */
  start(): void {
    this.#arm();
    this.#connect(location.origin);
    setInterval(() => void this.#pollHome(), homeEveryMs);
  }

  /** A node that has just started knows less than the others, until it has heard from the Raft leader. */
  async #pollHome(): Promise<void> {
    if (this.#origin === location.origin) return;
    const timeout = new AbortController();
    setTimeout(() => timeout.abort(), homeEveryMs);
    const home: { raft?: { quorum: boolean } } | null = await fetch("/patroni", { signal: timeout.signal })
      .then((response) => response.json())
      .catch(() => null);
    const isBetter = home !== null && (home.raft?.quorum === true || this.#state?.quorum !== true);
    if (isBetter && this.#origin !== location.origin) this.#connect(location.origin);
  }

  #connect(origin: string, delayMs = 0): void {
    this.#attempt.abort();
    this.#attempt = new AbortController();
    this.#origin = origin;
    const { signal } = this.#attempt;
    setTimeout(() => this.#follow(origin, signal).catch(() => signal.aborted || this.#failed()), delayMs);
  }

  async #follow(origin: string, signal: AbortSignal): Promise<never> {
    const isHome = origin === location.origin;
    for (let after: string | null = ""; after !== null;) {
      const token = isHome ? this.#token() : null;
      const headers = token === null ? {} : { Authorization: `Bearer ${token}` };
      const url = `${origin}/events?changes&after=${after}`;
      after = null;
      await readEvents(url, { signal, headers }, (event) => {
        if (event.id !== undefined) after = event.id;
        else this.#receive(event, isHome);
      });
    }
    throw new Error("the stream has ended, and cannot be continued");
  }

  #receive({ event, data = "" }: ServerEvent, isHome: boolean): void {
    if (event === "history") this.#events.onHistory(JSON.parse(data) as PageEvent[]);
    else if (event === "state") this.#show(JSON.parse(data) as PageState, isHome);
    else if (event === "heartbeat" && this.#state !== null)
      this.#show(withHeartbeat(this.#state, JSON.parse(data) as PageHeartbeat), isHome);
  }

  /**
   * Also records the fallback nodes. Nodes share their events only with pages at a member's address, so a page that was opened by
   * another name has no fallback.
   */
  #show(state: PageState, isHome: boolean): void {
    this.#arm();
    this.#failures = 0;
    this.#state = state;
    const known = state.members.flatMap((member) => member.origin ?? []);
    this.#origins = known.includes(location.origin) ? [...new Set(known)] : [location.origin];
    this.#events.onState(state, isHome);
  }

  #arm(): void {
    clearTimeout(this.#watchdog);
    this.#watchdog = window.setTimeout(() => {
      this.#failures = this.#origins.length;
      this.#failed();
    }, silenceMs);
  }

  /** A node that ends, as in every switchover, is no loss of the connection if another one answers at once. */
  #failed(): void {
    this.#failures += 1;
    const isLost = this.#failures >= this.#origins.length;
    const next = this.#origins[(this.#origins.indexOf(this.#origin) + 1) % this.#origins.length] ?? location.origin;
    this.#connect(next, isLost ? retryMs : 0);
    if (!isLost) return;
    this.#arm();
    this.#events.onLost();
  }
}
