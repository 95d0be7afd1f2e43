/**
 * Runs the operator's hooks. `pg_replica.pre_promote` must succeed before a promotion; `pg_replica.on_role_change` is notified
 * at every start and role change. Both run through the shell and get the role, node and token as arguments and in the
 * environment. A hook that exceeds its timeout is killed with its process group.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { formatToken, tokensEqual } from "../control/index.js";
import type { Token } from "../control/types.js";
import { describeError } from "./errors.js";
import type { Logger } from "./logger.js";

const defaultPrePromoteTimeoutMs = 30_000;
const defaultRoleChangeTimeoutMs = 30_000;
/** How long to wait for a killed hook to exit. */
const killWaitMs = 500;
const maxOutputLength = 1000;
/** The shell's exit codes for a command that is not executable or not found. */
const notRunCodes: ReadonlySet<number> = new Set([126, 127]);
/** Passed by a node that knows of no promotion yet. */
const noToken: Token = { term: 0, index: 0 };

type Role = "primary" | "fenced" | "standby";

export interface HooksOptions {
  readonly nodeName: string;
  readonly log: Pick<Logger, "warning">;
  readonly onRoleChange: () => string;
  readonly prePromote: () => string;
  readonly prePromoteTimeoutMs: () => number | undefined;
  readonly roleChangeTimeoutMs?: number;
}

export type PrePromoteResult =
  | { readonly kind: "approved" }
  | { readonly kind: "refused"; readonly why: string }
  | { readonly kind: "canceled" };

/** Local knowledge only, so that a node without a majority reports its role too. */
export interface ServerCondition {
  /** Null unless the server is running and this agent holds a live lease. */
  readonly lease: { readonly token: Token; readonly open: boolean } | null;
  /** False if unknown. */
  readonly inRecovery: boolean;
  /** True while a lease that the previous agent process renewed could still be running. */
  readonly mayResumeLease: boolean;
  /** The newest promotion that this node has followed or performed. */
  readonly lastToken: () => Token | null;
}

export class Hooks {
  readonly #options: HooksOptions;
  /** Calls of `on_role_change` run one at a time, in order. */
  #queue: Promise<void> = Promise.resolve();
  #announced: { readonly role: Role; readonly token: Token } | null = null;
  #runningPrePromote: AbortController | null = null;

  constructor(options: HooksOptions) {
    this.#options = options;
  }

  /** True if `pre_promote` is configured. */
  get mayVeto(): boolean {
    return this.#options.prePromote() !== "";
  }

  /** Only exit code 0 approves: the hook may be what fences the old primary. Never rejects. */
  async prePromote(token: Token): Promise<PrePromoteResult> {
    const command = this.#options.prePromote();
    if (command === "") return { kind: "approved" };
    const timeoutMs = this.#options.prePromoteTimeoutMs() ?? defaultPrePromoteTimeoutMs;
    this.#runningPrePromote = new AbortController();
    const { signal } = this.#runningPrePromote;
    const failure = await this.#run(command, "promoting", token, timeoutMs, signal);
    this.#runningPrePromote = null;
    if (signal.aborted) return { kind: "canceled" };
    return failure === null ? { kind: "approved" } : { kind: "refused", why: `pg_replica.pre_promote ${failure}` };
  }

  /** Called on every tick. The role is derived from the server's condition, however the server got there. */
  observe({ lease, inRecovery, mayResumeLease, lastToken }: ServerCondition): void {
    // A fencing script that outlived the lease could hit the next primary.
    if (lease === null) this.#runningPrePromote?.abort();
    const last = this.#announced;
    if (lease?.open) this.roleChanged("primary", lease.token);
    else if (last?.role === "primary") this.roleChanged("fenced", last.token);
    else if (inRecovery && last?.role !== "standby") this.roleChanged("standby", lastToken() ?? noToken);
    else if (last === null && !mayResumeLease) this.roleChanged("fenced", lastToken() ?? noToken);
  }

  /** Queues a call of `on_role_change`, unless it would repeat the previous one. */
  roleChanged(role: Role, token: Token): void {
    if (this.#announced?.role === role && tokensEqual(this.#announced.token, token)) return;
    this.#announced = { role, token };
    const { onRoleChange, log, roleChangeTimeoutMs = defaultRoleChangeTimeoutMs } = this.#options;
    const command = onRoleChange();
    if (command === "") return;
    this.#queue = this.#queue.then(async () => {
      const failure = await this.#run(command, role, token, roleChangeTimeoutMs);
      if (failure !== null) log.warning(`pg_replica.on_role_change ${failure}`);
    });
  }

  /** Resolves with null on success, or with a description of the failure. */
  async #run(
    command: string,
    role: string,
    token: Token,
    timeoutMs: number,
    signal?: AbortSignal,
  ): Promise<string | null> {
    const { nodeName } = this.#options;
    const tokenText = formatToken(token);
    try {
      const child = spawn("/bin/sh", ["-c", `${command} "$@"`, "pg_replica", role, nodeName, tokenText], {
        stdio: ["ignore", "pipe", "pipe"],
        // A separate process group, so that the hook's children can be killed with it.
        detached: true,
        env: { ...process.env, PG_REPLICA_ROLE: role, PG_REPLICA_NODE: nodeName, PG_REPLICA_TOKEN: tokenText },
      });
      return await awaitExit(child, timeoutMs, signal);
    } catch (error) {
      return `could not be run: ${describeError(error)}`;
    }
  }
}

function awaitExit(child: ChildProcess, timeoutMs: number, signal?: AbortSignal): Promise<string | null> {
  return new Promise((resolve) => {
    let output = "";
    let killedBecause: string | null = null;
    const collect = (chunk: Buffer) => {
      if (output.length < maxOutputLength) output += chunk.toString("utf8").slice(0, maxOutputLength - output.length);
    };
    const finish = (failure: string | null) => {
      clearTimeout(timer);
      resolve(failure === null || output.trim() === "" ? failure : `${failure}: ${output.trim()}`);
    };
    const kill = (why: string) => {
      killedBecause = why;
      const problem = killGroup(child) ?? "did not exit when killed";
      clearTimeout(timer);
      // A process in uninterruptible sleep, for example on a dead file server, survives SIGKILL.
      timer = setTimeout(() => finish(`${why} and ${problem}`), killWaitMs);
    };
    let timer = setTimeout(() => kill(`timed out after ${timeoutMs} ms`), timeoutMs);
    signal?.addEventListener("abort", () => kill("was canceled"));
    // The streams are missing if the agent is out of file descriptors; an "error" event follows.
    child.stdout?.on("data", collect);
    child.stderr?.on("data", collect);
    child.on("error", (error) => finish(`could not be run: ${error.message}`));
    child.on("exit", (code, signalName) => finish(killedBecause ?? describeExit(code, signalName)));
  });
}

function describeExit(code: number | null, signalName: string | null): string | null {
  if (code === 0) return null;
  if (code === null) return `was terminated by ${signalName}`;
  return notRunCodes.has(code) ? `could not be run (exit code ${code})` : `exited with ${code}`;
}

/** Returns why the group could not be killed, for example because it runs as another user through sudo. */
function killGroup(child: ChildProcess): string | null {
  if (child.pid === undefined) return null;
  try {
    process.kill(-child.pid, "SIGKILL");
    return null;
  } catch (error) {
    return `could not be killed (${describeError(error)})`;
  }
}
