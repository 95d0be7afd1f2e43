/** Keeps a node's vote during `prepare`, with an agent that has outlived the server or else with a new process. */

import { spawn } from "node:child_process";
import type { Writable } from "node:stream";
import { setTimeout as sleep } from "node:timers/promises";
import { compatibilityKey, type VoteOnlyReply } from "../../agent/adapters/vote-only-request.js";
import { exitTurnTimeoutMs } from "../../control/membership/exit-turn.js";
import { nextPauseMs } from "../../control/values/backoff.js";
import type { Question, Verdict } from "../../lifecycle/verdict.js";
import { signalUnlessGone } from "../../postgres/os/processes.js";
import type { Assistant } from "../../postgres/prepare/index.js";
import { onLines } from "../../storage/lines.js";
import { callHolder } from "../../storage/state-dir-lock.js";
import { exitCodes } from "../errors.js";
import type { TransferProgress } from "../output/progress.js";
import { ownProgram } from "../run.js";

export interface VoteOnlyAgentOptions {
  /** Called several times a second while the agent is handing over WAL. */
  readonly onBusy?: () => void;
  readonly stateDir: string;
  /** Defaults to a rejoin. An agent for a start is not restarted after a failure. */
  readonly order?: Question;
  /** Program and first arguments of pg_replica. */
  readonly program?: readonly string[];
  readonly warn: (text: string) => void;
}

/** Once it is its turn, the agent exits within milliseconds unless it is frozen. */
const endTimeoutMs = 2000;
const backoff = { firstMs: 1000, longestMs: 60_000 };

export class VoteOnlyAgent implements Assistant {
  readonly #options: VoteOnlyAgentOptions;
  readonly #ended = new AbortController();
  #voter: Voter | null = null;
  #percent: number | null = null;
  #verdict: Verdict | null = null;
  /** Resolves when the process has exited and will not be restarted. Null means that it has given no verdict. */
  readonly finished: Promise<Verdict | null>;

  constructor(options: VoteOnlyAgentOptions) {
    this.#options = options;
    // Secrets and certificates may be replaced during a long re-clone.
    const reload = () => this.#voter?.signal("SIGHUP");
    process.on("SIGHUP", reload);
    this.finished = this.#run()
      .then(() => this.#verdict)
      .finally(() => process.off("SIGHUP", reload));
  }

  /** Passes the progress to the agent, which gossips it. */
  tell({ doneBytes, totalBytes }: TransferProgress): void {
    const percent = totalBytes <= 0 ? 0 : Math.floor((100 * doneBytes) / totalBytes);
    if (percent === this.#percent) return;
    this.#percent = percent;
    this.#voter?.input?.write(`${percent}\n`);
  }

  /**
   * Resolves when the process has exited, because the server's own agent needs the state directory and ports.
   * @param turnMs how long it may wait for its turn before it counts as frozen
   */
  async end(turnMs = exitTurnTimeoutMs): Promise<void> {
    this.#ended.abort();
    this.#voter?.signal("SIGTERM");
    const killTimer = setInterval(() => this.#voter?.signal("SIGKILL"), turnMs + endTimeoutMs);
    await this.finished;
    clearInterval(killTimer);
  }

  /** A failure of the agent does not fail `prepare`. */
  async #run(): Promise<void> {
    const { stateDir, order = { duty: "rejoin" }, program = ownProgram(), warn, onBusy } = this.#options;
    const { signal } = this.#ended;
    const onNews = (news: VoteOnlyReply) => {
      if ("verdict" in news) this.#verdict = news.verdict;
      else if ("isBusy" in news) onBusy?.();
    };
    const survivor = await engageSurvivor(stateDir, order, onNews);
    if (survivor !== null && (await this.#watch(survivor)) === null) return;
    for (let retryMs = backoff.firstMs; !signal.aborted; retryMs = nextPauseMs(backoff, retryMs)) {
      const failure = await this.#watch(startVoter(program, stateDir, order, onNews));
      if (failure === null || signal.aborted || order.duty === "start") return;
      warn(`the vote-only agent ${failure}; trying again in ${retryMs / 1000} s`);
      await sleep(retryMs, null, { signal }).catch(() => undefined);
    }
  }

  /** Resolves with how the process failed, or with null if another would do no better. */
  async #watch(voter: Voter): Promise<string | null> {
    this.#voter = voter;
    if (this.#ended.signal.aborted) voter.signal("SIGTERM");
    else if (this.#percent !== null) voter.input?.write(`${this.#percent}\n`);
    const exit = await voter.exit;
    this.#voter = null;
    if (this.#verdict !== null) return null;
    if (exit.kind === "abnormal") return exit.how;
    return exit.code === exitCodes.done || exit.code === exitCodes.refused ? null : `exited with ${exit.code}`;
  }
}

/** The pause between failed starts is random, so that two standbys do not lose their votes at the same moment. */
const leastPauseMs = 10_000;
const mostPauseMs = 20_000;

/**
 * Votes for a node whose server failed to start `failedAgoMs` ago. Resolves with the verdict, or with null when the next attempt
 * is due although the vote is still needed.
 * @param mayStart false while an attempt is certain to fail
 */
export async function voteWhileMissed(
  options: VoteOnlyAgentOptions,
  failedAgoMs: number,
  mayStart = () => true,
): Promise<Verdict | null> {
  const pauseMs = leastPauseMs + Math.random() * (mostPauseMs - leastPauseMs) - failedAgoMs;
  if (pauseMs <= 0) return null;
  const agent = new VoteOnlyAgent({ ...options, onBusy: () => timer.refresh() });
  const timer: NodeJS.Timeout = setTimeout(() => void (mayStart() ? agent.end(0) : timer.refresh()), pauseMs);
  return agent.finished.finally(() => clearTimeout(timer));
}

type VoterExit =
  { readonly kind: "exited"; readonly code: number } | { readonly kind: "abnormal"; readonly how: string };

interface Voter {
  /** It closes when this process exits for any reason, and the agent then exits too. */
  readonly input: Writable | null;
  readonly exit: Promise<VoterExit>;
  signal(name: NodeJS.Signals): void;
}

/** As long as a new agent would wait for the old one's lock. */
const answerTimeoutMs = 10_000;

/** Resolves with null unless an agent has outlived the server and accepts the request. */
export async function engageSurvivor(
  stateDir: string,
  order: Question,
  onNews?: (news: VoteOnlyReply) => void,
): Promise<Voter | null> {
  const call = await callHolder(stateDir, compatibilityKey() + JSON.stringify(order)).catch(() => null);
  if (call === null) return null;
  const { socket, pid } = call;
  let ending: VoterExit = { kind: "abnormal", how: "was killed" };
  const exit = new Promise<VoterExit>((resolve) => socket.on("close", () => resolve(ending)));
  socket.setTimeout(answerTimeoutMs, () => socket.destroy());
  return new Promise((resolve) => {
    void exit.then(() => resolve(null));
    socket.on("error", () => undefined);
    onLines(socket, (line) => {
      const news = parseNews(line);
      if ("log" in news) process.stderr.write(news.log);
      else if ("exitCode" in news) ending = { kind: "exited", code: news.exitCode };
      else if ("isTaken" in news)
        resolve({ input: socket.setTimeout(0), exit, signal: (name) => signalUnlessGone(pid, name) });
      else onNews?.(news);
    });
  });
}

function parseNews(line: string): VoteOnlyReply {
  try {
    return JSON.parse(line) as VoteOnlyReply;
  } catch {
    // The agent died in the middle of the line.
    return { log: "" };
  }
}

/** @param command the program and first arguments of pg_replica */
function startVoter(
  command: readonly string[],
  stateDir: string,
  question: Question,
  onNews: (news: VoteOnlyReply) => void,
): Voter {
  const [program = process.execPath, ...first] = command;
  const args = [...first, "stand-in", stateDir, JSON.stringify(question)];
  const child = spawn(program, args, { stdio: ["pipe", "pipe", "inherit"] });
  if (child.stdout) onLines(child.stdout, (line) => onNews(parseNews(line)));
  child.stdin?.on("error", () => undefined);
  const exit = new Promise<VoterExit>((resolve) => {
    child.on("error", (error) => resolve({ kind: "abnormal", how: `could not be started: ${error.message}` }));
    // Unlike "exit", this event follows the last line of output.
    child.on("close", (code, signal) =>
      resolve(code === null ? { kind: "abnormal", how: `exited with ${signal}` } : { kind: "exited", code }),
    );
  });
  return { input: child.stdin, exit, signal: (name) => void (child.pid !== undefined && child.kill(name)) };
}
