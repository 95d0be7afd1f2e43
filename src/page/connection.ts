/** Receives server-sent events from the node that served the page, or from another member while that node is down. */
import type { PageEvent, PageHeartbeat, PageState } from "../http/page-model.js";

export interface ConnectionEvents {
  onState(state: PageState): void;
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
  #source: EventSource | null = null;
  #watchdog = 0;
  #origins: readonly string[] = [location.origin];
  #tried = 0;

  constructor(events: ConnectionEvents) {
    this.#events = events;
  }

  /** The origin of the connected node, or null. */
  get origin(): string | null {
    return this.#source === null ? null : this.#turn;
  }

  get #turn(): string {
    return this.#origins[this.#tried % this.#origins.length] ?? location.origin;
  }

  /** Connects, and returns to the page's own node whenever it becomes available. */
  start(): void {
    this.#open();
    setInterval(() => void this.#pollHome(), homeEveryMs);
  }

  async #pollHome(): Promise<void> {
    const away = this.#source;
    if (away === null || this.origin === location.origin) return;
    const isThere = await fetch("/liveness", { method: "HEAD" }).then(
      () => true,
      () => false,
    );
    if (!isThere || away !== this.#source) return;
    away.close();
    this.#tried = 0;
    this.#open();
  }

  #open(): void {
    const source = new EventSource(`${this.#turn}/events?changes`);
    this.#source = source;
    this.#arm();
    let state: PageState | null = null;
    source.addEventListener("state", (event) => {
      this.#arm();
      state = JSON.parse(event.data) as PageState;
      this.#learn(state);
      this.#events.onState(state);
    });
    source.addEventListener("heartbeat", (event) => {
      this.#arm();
      if (state !== null) this.#events.onState(withHeartbeat(state, JSON.parse(event.data) as PageHeartbeat));
    });
    source.addEventListener("history", (event) => this.#events.onHistory(JSON.parse(event.data) as PageEvent[]));
    source.addEventListener("error", () => this.#lost(source));
  }

  #arm(): void {
    clearTimeout(this.#watchdog);
    const source = this.#source;
    this.#watchdog = window.setTimeout(() => this.#lost(source), silenceMs);
  }

  /**
   * Records the fallback nodes, with the page's own node first. Nodes share their events only with pages at a member's
   * address, so a page that was opened by another name has no fallback.
   */
  #learn(state: PageState): void {
    const current = this.#turn;
    const known = state.members.flatMap((member) => (member.origin === null ? [] : [member.origin]));
    this.#origins = [...new Set([location.origin, ...(known.includes(location.origin) ? known : [])])];
    this.#tried = Math.max(0, this.#origins.indexOf(current));
  }

  #lost(source: EventSource | null): void {
    if (source === null || source !== this.#source) return;
    clearTimeout(this.#watchdog);
    source.close();
    this.#source = null;
    this.#tried += 1;
    this.#events.onLost();
    setTimeout(() => this.#open(), retryMs);
  }
}
