/** Switchover and pause controls. They need the HTTP token, which is kept only in this module's memory. */
import type { PageEvent, PageState } from "../http/page-model.js";
import { byId, element, setText, setTone } from "./dom.js";
import { switchoverEnd } from "./last-change.js";
import { clockText, type Tone, zoneText } from "./layout.js";

/** A result describes a moment, and would soon contradict the rest of the page. The history keeps what happened. */
const resultShownMs = 20_000;
/** The node refuses an action that reaches it later than this after the report on which the user has acted. */
const startWithinMs = 5000;
const noAnswer = `The node does not respond. The action starts within ${startWithinMs / 1000} s or never; History shows which.`;

export class Actions {
  readonly #off = byId("actions-off");
  readonly #unlock = byId<HTMLFormElement>("unlock");
  readonly #input = byId<HTMLInputElement>("token");
  readonly #buttons = byId("buttons");
  readonly #switchover = byId<HTMLButtonElement>("switchover");
  readonly #pause = byId<HTMLButtonElement>("pause");
  readonly #result = byId("result");
  readonly #dialog = byId<HTMLDialogElement>("confirm");
  readonly #candidate = byId<HTMLSelectElement>("candidate");
  #token: string | null = null;
  #state: PageState | null = null;
  #history: readonly PageEvent[] = [];
  /** True while the node that served the page is responding. */
  #home = true;
  /** True while the result says that a request has no response yet. */
  #isAsking = false;
  /** While a switchover has started and not ended: the newest index of the history before it, and the primary then. */
  #started: { readonly index: number; readonly primary: string | null } | null = null;
  /** Whether that node takes changes. Requests go only there, so another node's answer does not count. */
  #isOffered = false;
  #resultTimer = 0;

  constructor() {
    this.#unlock.addEventListener("submit", (event) => {
      event.preventDefault();
      void this.#tryToken(this.#input.value.trim());
    });
    byId("lock").addEventListener("click", () => this.#forget(""));
    onPress(this.#pause, () => void this.#run(this.#state?.paused === true ? "/resume" : "/pause", {}));
    onPress(this.#switchover, () => this.#ask());
  }

  /** Null unless the page is unlocked. */
  get token(): string | null {
    return this.#token;
  }

  show(state: PageState, home: boolean): void {
    this.#state = state;
    if (home) this.#home = true;
    else this.lost();
    if (home) this.#isOffered = state.takesChanges;
    const offered = this.#isOffered;
    byId("actions").hidden = !home && !offered;
    this.#off.hidden = offered;
    this.#unlock.hidden = !offered || this.#token !== null;
    this.#buttons.hidden = !offered || this.#token === null;
    setEnabled(this.#switchover, this.#mayAct && state.phase === "steady" && state.writable);
    setEnabled(this.#pause, this.#mayAct);
    setText(this.#pause, state.paused ? "Resume failover" : "Pause failover");
  }

  lost(): void {
    this.#home = false;
    setEnabled(this.#switchover, false);
    setEnabled(this.#pause, false);
    if (this.#isAsking) this.#say(noAnswer, "warn");
  }

  /** The primary cannot report the result of its own switchover, because its agent exits. */
  showHistory(events: readonly PageEvent[]): void {
    this.#history = events;
    const started = this.#started;
    const end = started && switchoverEnd(events, started.index);
    if (end) this.#say(end.text, end.kind === "opened" && end.node !== started.primary ? "good" : "bad");
  }

  get #mayAct(): boolean {
    return this.#home && this.#state?.quorum === true;
  }

  async #tryToken(token: string): Promise<void> {
    if (token === "") return;
    const answer = await this.#post("/ui/token", {}, token);
    if (answer.status !== 200) {
      this.#say(answer.status === 0 ? "The node does not respond." : answer.text, "bad");
      return;
    }
    this.#token = token;
    this.#input.value = "";
    this.#say("Unlocked.", "good");
    if (this.#state !== null) this.show(this.#state, this.#home);
    this.#switchover.focus();
  }

  #forget(why: string): void {
    this.#token = null;
    this.#say(why, "bad");
    if (this.#state !== null) this.show(this.#state, this.#home);
    this.#input.focus();
  }

  /** The request names the primary that the dialog shows, so the agent refuses it if another node has taken over. */
  #ask(): void {
    const state = this.#state;
    if (state === null) return;
    const leader = state.primary;
    const able = state.members.filter(
      (member) => member.role === "standby" && member.state === "streaming" && member.electable,
    );
    this.#candidate.replaceChildren(
      element("option", { value: "" }, "the most advanced standby"),
      ...able.map(({ name }) => element("option", { value: name }, name)),
    );
    setText(
      byId("confirm-text"),
      `${leader} will shut down cleanly, and the new primary will accept writes once it has all the WAL. No commit is lost, but all unlogged tables are emptied. Writes pause briefly.`,
    );
    this.#dialog.returnValue = "";
    this.#dialog.onclose = () => {
      if (this.#dialog.returnValue !== "ok") return;
      const candidate = this.#candidate.value;
      void this.#run("/switchover", { leader, ...(candidate !== "" && { candidate }), discard_unlogged: true });
    };
    this.#dialog.showModal();
  }

  async #run(path: string, body: unknown): Promise<void> {
    if (this.#token === null || this.#state === null) return;
    // The dialog can stay open while the node is lost.
    if (!this.#mayAct)
      return this.#say("Nothing was sent, because this page's node is out of reach or has no majority.", "bad");
    const before = { index: this.#history.at(-1)?.index ?? 0, primary: this.#state.primary };
    this.#show("Asked…", "idle");
    this.#isAsking = true;
    const { status, text } = await this.#post(path, body, this.#token);
    if (status === 401) return this.#forget(text);
    if (status !== 202) return this.#say(text, status === 200 ? "good" : status === 0 ? "warn" : "bad");
    this.#show("The switchover has started…", "idle");
    this.#started = before;
    this.showHistory(this.#history);
  }

  async #post(path: string, body: unknown, token: string): Promise<{ readonly status: number; readonly text: string }> {
    // This is by the node's own clock, so the browser's may be wrong.
    const deadline = String((this.#state?.atMs ?? 0) + startWithinMs);
    try {
      const response = await fetch(path, {
        method: "POST",
        body: JSON.stringify(body),
        headers: { "Content-Type": "application/json", Authorization: `Bearer ${token}`, "Start-Before": deadline },
      });
      return { status: response.status, text: sentence(await response.text()) };
    } catch {
      return { status: 0, text: noAnswer };
    }
  }

  /** Shows a result with its time, and removes it later. */
  #say(text: string, tone: Tone): void {
    this.#show(text === "" ? "" : `${clockText(Date.now())} ${zoneText(Date.now())}: ${text}`, tone);
    this.#resultTimer = window.setTimeout(() => this.#show("", "idle"), resultShownMs);
  }

  #show(text: string, tone: Tone): void {
    this.#isAsking = false;
    this.#started = null;
    clearTimeout(this.#resultTimer);
    setText(this.#result, text);
    setTone(this.#result, tone);
  }
}

/**
 * Avoids `disabled`, because a disabled button loses focus. A cluster change would then move the focus, and Enter could
 * activate the wrong button.
 */
function setEnabled(button: HTMLButtonElement, isEnabled: boolean): void {
  button.setAttribute("aria-disabled", String(!isEnabled));
}

function onPress(button: HTMLButtonElement, act: () => void): void {
  button.addEventListener("click", () => {
    if (button.getAttribute("aria-disabled") !== "true") act();
  });
}

/** Errors are JSON with a message and a hint. Other responses are one line of text. */
function sentence(text: string): string {
  if (!text.startsWith("{")) return text.trim();
  const { message = "", hint = "" } = JSON.parse(text) as { message?: string; hint?: string };
  return hint === "" ? message : `${message}. ${hint}`;
}
