/** Runs the vote-only agent (src/agent/process/vote-only.ts) as a child of `prepare` while the server is down. */
import { type ChildProcess, spawn } from "node:child_process";
import type { Assistant } from "../../postgres/prepare/index.js";
import { exitCodes } from "../errors.js";
import type { CopyProgress } from "../output/progress.js";
import { ownProgram } from "../run.js";

export interface VoteOnlyAgentOptions {
  readonly stateDir: string;
  /** Exit when the other nodes no longer need this vote, and do not restart after a failure. */
  readonly whileMissed?: boolean;
  /** A data directory. The agent makes one attempt to claim its restart permit, and exits. */
  readonly claimFor?: string;
  /** The agent runs until the server may start or must rejoin. */
  readonly isHeld?: boolean;
  /** Program and first arguments of pg_replica. */
  readonly program?: readonly string[];
  readonly warn: (text: string) => void;
}

/** The agent exits within milliseconds unless it is frozen. */
const endPatienceMs = 2000;
const firstRetryMs = 1000;
const longestRetryMs = 60_000;

export class VoteOnlyAgent implements Assistant {
  readonly #options: VoteOnlyAgentOptions;
  #child: ChildProcess | null = null;
  #timer: NodeJS.Timeout | null = null;
  #retryMs = firstRetryMs;
  #ended = false;
  #percent: number | null = null;
  #finish: () => void = () => {};
  readonly #reload = () => this.#child?.kill("SIGHUP");
  /** Resolves when the process has exited and will not be restarted. */
  readonly finished: Promise<void>;

  constructor(options: VoteOnlyAgentOptions) {
    this.#options = options;
    this.finished = new Promise((resolve) => {
      this.#finish = resolve;
    });
    // Secrets and certificates may be replaced during a long copy.
    process.on("SIGHUP", this.#reload);
    this.#start();
  }

  /** Passes the progress to the agent, which gossips it. */
  tell({ doneBytes, totalBytes }: CopyProgress): void {
    const percent = totalBytes <= 0 ? 0 : Math.floor((100 * doneBytes) / totalBytes);
    if (percent === this.#percent) return;
    this.#percent = percent;
    this.#child?.stdin?.write(`${percent}\n`);
  }

  /** Resolves when the process has exited, because the server's own agent needs the state directory and ports. */
  async end(): Promise<void> {
    this.#ended = true;
    process.off("SIGHUP", this.#reload);
    if (this.#timer !== null) clearTimeout(this.#timer);
    const child = this.#child;
    if (child === null) return;
    const gone = new Promise((resolve) => child.once("exit", resolve).once("error", resolve));
    child.kill("SIGTERM");
    const impatience = setTimeout(() => child.kill("SIGKILL"), endPatienceMs);
    await gone;
    clearTimeout(impatience);
  }

  #start(): void {
    const [program = process.execPath, ...first] = this.#options.program ?? ownProgram();
    // The child's standard input closes when this process exits for any reason.
    const { stateDir, whileMissed, claimFor } = this.#options;
    const args = [...first, "stand-in", stateDir, ...(whileMissed ? ["--while-missed"] : [])];
    if (this.#options.isHeld) args.push("--held");
    if (claimFor !== undefined) args.push("--claim-restart", claimFor);
    const child = spawn(program, args, { stdio: ["pipe", "ignore", "inherit"] });
    child.stdin?.on("error", () => undefined);
    if (this.#percent !== null) child.stdin?.write(`${this.#percent}\n`);
    this.#child = child;
    child.on("error", (error) => this.#lost(`could not be started: ${error.message}`));
    child.on("exit", (code, signal) => {
      if (code !== exitCodes.done && code !== exitCodes.refused) return this.#lost(`exited with ${code ?? signal}`);
      this.#child = null;
      this.#finish();
    });
  }

  /** A failure of the agent does not fail `prepare`. */
  #lost(how: string): void {
    this.#child = null;
    if (this.#ended || this.#options.whileMissed || this.#options.claimFor !== undefined) {
      this.#finish();
      return;
    }
    this.#options.warn(`the vote-only agent ${how}; trying again in ${this.#retryMs / 1000} s`);
    this.#timer = setTimeout(() => this.#start(), this.#retryMs);
    this.#retryMs = Math.min(longestRetryMs, 2 * this.#retryMs);
  }
}

/** The pause between failed starts is random, so that two standbys do not lose their votes at the same moment. */
const leastPauseMs = 10_000;
const mostPauseMs = 20_000;

/**
 * Votes for a node whose server failed to start `failedAgoMs` ago. Resolves when the vote is no longer needed or the
 * next attempt is due.
 * @param mayStart false while an attempt is certain to fail
 */
export async function voteWhileMissed(
  options: Omit<VoteOnlyAgentOptions, "whileMissed">,
  failedAgoMs: number,
  mayStart = () => true,
): Promise<void> {
  const pauseMs = leastPauseMs + Math.random() * (mostPauseMs - leastPauseMs) - failedAgoMs;
  if (pauseMs <= 0) return;
  const standIn = new VoteOnlyAgent({ ...options, whileMissed: true });
  const timer = setTimeout(() => void (mayStart() ? standIn.end() : timer.refresh()), pauseMs);
  await standIn.finished;
  clearTimeout(timer);
}
