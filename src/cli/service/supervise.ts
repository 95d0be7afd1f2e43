/**
 * `pg_replica supervise`: a minimal service manager. It runs `prepare` before each start and restarts the server whenever
 * it exits. SIGTERM and SIGINT request a fast shutdown, whose time limits the agent enforces; SIGQUIT requests an immediate one.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { openSync, writeSync } from "node:fs";
import { join } from "node:path";
import { startConfigFile } from "../../postgres/prepare/saved-node.js";
import { isServerRunning } from "../../postgres/server/postmaster.js";
import { CliError, exitCodes } from "../errors.js";
import { configOption } from "../node/node-options.js";

export interface SuperviseOptions {
  readonly pgdata: string;
  readonly bindir: string;
  /** The path of postgresql.conf if it is outside PGDATA. Defaults to the path used at the server's last start. */
  readonly configFile?: string | undefined;
  readonly restartDelayMs: number;
  /** The log file of the server and this supervisor, or null for standard error. */
  readonly logFile: string | null;
  /** The executable and leading arguments with which to run `prepare`. */
  readonly self: readonly string[];
}

/**
 * No agent runs between two failed starts. After 10 s without one, an election stops waiting for a crashed primary
 * (`silenceLimitMs` in src/control/failover/crash-wait.ts).
 */
const longestBackoffMs = 5000;
/** A start that lasts this long, including `prepare`, resets the restart backoff. */
const stableMs = 3000;
const slowStopMs = 30_000;
const agentGraceMs = 1000;

/** @throws CliError if a server is already running, because two supervisors would compete to restart it */
export async function supervise(options: SuperviseOptions): Promise<number> {
  if (isServerRunning(options.pgdata)) {
    throw new CliError("running", `a server is already running in ${options.pgdata}`, "Stop it and its service first.");
  }
  return new Supervisor(options).run();
}

/** The pause after `quickEnds` short-lived starts in a row. It is never shorter than the configured `delayMs`. */
export function restartDelay(delayMs: number, quickEnds: number): number {
  return Math.max(delayMs, Math.min(Math.max(1, delayMs) * 1.5 ** (quickEnds - 1), longestBackoffMs));
}

class Supervisor {
  readonly #options: SuperviseOptions;
  /** Children inherit this descriptor, so their output is complete even if this process dies. */
  readonly #logFd: number;
  /** The option that gives prepare and postgres the location of postgresql.conf; empty if it is in PGDATA. */
  readonly #configOption: readonly string[];
  #child: ChildProcess | null = null;
  #childIsServer = false;
  #stopping = false;
  #wake: (() => void) | null = null;
  #slowStopTimer: NodeJS.Timeout | null = null;

  constructor(options: SuperviseOptions) {
    this.#options = options;
    this.#logFd = options.logFile === null ? process.stderr.fd : openSync(options.logFile, "a", 0o600);
    const configFile = options.configFile ?? startConfigFile(options.pgdata);
    this.#configOption = configFile === undefined ? [] : [configOption(configFile)];
  }

  /** Runs until SIGTERM, SIGINT or SIGQUIT. @returns the exit code */
  async run(): Promise<number> {
    process.on("SIGTERM", () => this.#stop());
    process.on("SIGINT", () => this.#stop());
    process.on("SIGQUIT", () => this.#stopImmediately());
    process.on("SIGHUP", () => this.#forward("SIGHUP"));
    let quickEnds = 0;
    while (!this.#stopping) {
      const beganMs = performance.now();
      const prepared = await this.#prepare();
      if (this.#stopping) break;
      if (prepared === exitCodes.refused) {
        this.#say("prepare failed with an error that needs an operator; exiting");
        return exitCodes.refused;
      }
      if (prepared === exitCodes.done) await this.#runServer();
      if (this.#stopping) break;
      // One quick exit is normal, since a rejoin stops the server at once. Repeated ones cause a backoff.
      quickEnds = performance.now() - beganMs >= stableMs ? 0 : quickEnds + 1;
      await this.#pause(restartDelay(this.#options.restartDelayMs, quickEnds));
    }
    // A container kills its remaining processes when this one exits, including an agent that is recording the shutdown.
    if (process.pid === 1 || process.ppid === 1) await this.#pause(agentGraceMs);
    this.#say("stopped");
    return exitCodes.done;
  }

  async #prepare(): Promise<number> {
    const [program = process.execPath, ...first] = this.#options.self;
    const { bindir, pgdata } = this.#options;
    const args = [...first, "prepare", "-D", pgdata, "--bindir", bindir, ...this.#configOption];
    const code = await this.#runChild(program, args, false);
    if (code !== exitCodes.done) this.#say(`prepare exited with status ${code}`);
    return code;
  }

  async #runServer(): Promise<void> {
    const { bindir, pgdata } = this.#options;
    const code = await this.#runChild(join(bindir, "postgres"), ["-D", pgdata, ...this.#configOption], true);
    this.#say(`the server exited with status ${code}`);
  }

  /** @returns the exit status, or 1 if a signal terminated the child */
  async #runChild(program: string, args: readonly string[], isServer: boolean): Promise<number> {
    const child = spawn(program, args, { stdio: ["ignore", this.#logFd, this.#logFd] });
    this.#child = child;
    this.#childIsServer = isServer;
    const code = await new Promise<number>((resolve) => {
      child.on("error", (error) => {
        this.#say(`${program}: ${error.message}`);
        resolve(exitCodes.failed);
      });
      child.on("exit", (status, signal) => {
        if (signal !== null) this.#say(`${program} was terminated by ${signal}`);
        resolve(status ?? exitCodes.failed);
      });
    });
    this.#child = null;
    if (this.#slowStopTimer !== null) clearInterval(this.#slowStopTimer);
    this.#slowStopTimer = null;
    return code;
  }

  #stop(): void {
    if (this.#stopping) return;
    this.#stopping = true;
    this.#wake?.();
    if (this.#child === null) return;
    this.#forward(this.#childIsServer ? "SIGINT" : "SIGTERM");
    this.#slowStopTimer = setInterval(() => this.#onSlowStop(), slowStopMs);
  }

  #onSlowStop(): void {
    if (this.#childIsServer) {
      // Interrupting the shutdown checkpoint would cause crash recovery and could leave WAL unsent or unarchived.
      this.#say(
        `waiting for the server to shut down; for an immediate shutdown, send SIGQUIT to process ${process.pid}`,
      );
      return;
    }
    // prepare records each step and resumes at the next start.
    this.#say(`prepare did not exit within ${slowStopMs} ms; killing it`);
    this.#forward("SIGKILL");
  }

  #stopImmediately(): void {
    if (this.#childIsServer) this.#forward("SIGQUIT");
    this.#stop();
  }

  #forward(signal: NodeJS.Signals): void {
    this.#child?.kill(signal);
  }

  #pause(ms: number): Promise<void> {
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, ms);
      this.#wake = () => {
        clearTimeout(timer);
        resolve();
      };
    });
  }

  #say(text: string): void {
    try {
      writeSync(this.#logFd, `${new Date().toISOString()} pg_replica supervise: ${text}\n`);
    } catch {
      // Keep the server running even if the log volume is full or broken.
    }
  }
}
