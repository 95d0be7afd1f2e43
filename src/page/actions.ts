/** Switchover and pause controls. They need the HTTP token, which is kept only in this module's memory. */
import type { PageState } from "../http/page-model.js";
import { byId, element, setText, setTone } from "./dom.js";
import { clockText } from "./layout.js";

/** A result describes a moment, and would soon contradict the rest of the page. The history keeps what happened. */
const resultShownMs = 20_000;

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
  /** True while the node that served the page is responding. */
  #home = true;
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

  show(state: PageState, home: boolean): void {
    this.#state = state;
    this.#home = home;
    if (home) this.#isOffered = state.takesChanges;
    const offered = this.#isOffered;
    byId("actions").hidden = !home && !offered;
    this.#off.hidden = offered;
    this.#unlock.hidden = !offered || this.#token !== null;
    this.#buttons.hidden = !offered || this.#token === null;
    const steady = state.phase === "steady" && state.writable;
    setEnabled(this.#switchover, home && steady);
    setEnabled(this.#pause, home);
    setText(this.#pause, state.paused ? "Resume failover" : "Pause failover");
  }

  lost(): void {
    this.#home = false;
    setEnabled(this.#switchover, false);
    setEnabled(this.#pause, false);
  }

  async #tryToken(token: string): Promise<void> {
    if (token === "") return;
    const answer = await this.#post("/ui/token", {}, token);
    if (answer.status !== 200) {
      this.#say(answer.text, "bad");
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
      void this.#run("/switchover", candidate === "" ? { leader } : { leader, candidate });
    };
    this.#dialog.showModal();
  }

  async #run(path: string, body: unknown): Promise<void> {
    if (this.#token === null) return;
    this.#show("Asked…", "idle");
    const { status, text } = await this.#post(path, body, this.#token);
    if (status === 401) this.#forget(text);
    else this.#say(text, status >= 200 && status < 300 ? "good" : "bad");
  }

  async #post(path: string, body: unknown, token: string): Promise<{ readonly status: number; readonly text: string }> {
    try {
      const response = await fetch(path, {
        method: "POST",
        body: JSON.stringify(body),
        headers: { "Content-Type": "application/json", Authorization: `Bearer ${token}` },
      });
      return { status: response.status, text: sentence(await response.text()) };
    } catch {
      return { status: 0, text: "The agent did not respond. See the events below for the outcome." };
    }
  }

  /** Shows a result with its time, and removes it later. */
  #say(text: string, tone: string): void {
    this.#show(text === "" ? "" : `${clockText(Date.now())}: ${text}`, tone);
    this.#resultTimer = window.setTimeout(() => this.#show("", "idle"), resultShownMs);
  }

  #show(text: string, tone: string): void {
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
