/**
 * Operator's hooks: `pg_replica.pre_promote` may veto a promotion, `pg_replica.on_role_change` is told afterwards.
 * Commands run through the shell with NODE, ROLE and TOKEN in the environment and as arguments; a hook that hangs is
 * killed at its deadline, with everything that it started, and can not hold up or undo a failover, not even if it lives on.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { formatToken, tokensEqual } from "../control/index.js";
import type { Token } from "../control/types.js";
import { describeError } from "./errors.js";
import type { Logger } from "./logger.js";

const prePromoteDeadlineMs = 2000;
const roleChangeDeadlineMs = 30_000;
/** A process that can be killed is gone by then. */
const killPatienceMs = 500;
const keptOutput = 1000;
/** What the shell says of a command that is not there or may not be run. */
const notRunCodes: ReadonlySet<number> = new Set([126, 127]);

export interface HooksOptions {
  readonly nodeName: string;
  readonly log: Pick<Logger, "warning">;
  readonly onRoleChange: () => string;
  readonly prePromote: () => string;
  readonly prePromoteDeadlineMs?: number;
  readonly roleChangeDeadlineMs?: number;
}

interface HookResult {
  /** Null: it did not end by itself. */
  readonly code: number | null;
  readonly output: string;
  readonly why: string;
}

export class Hooks {
  /** The change that is being told of: the next one waits for it, so that a script sees them in their order. */
  #roleChange: Promise<void> = Promise.resolve();
  /** Null: the last role that this agent has told of was another one. */
  #primaryUnder: Token | null = null;

  constructor(readonly options: HooksOptions) {}

  /** Whether somebody is asked before a promotion. */
  get mayVeto(): boolean {
    return this.options.prePromote() !== "";
  }

  /** Null: promote. Otherwise why not. A hook that can not be run or hangs does not veto: it is logged. */
  async prePromote(token: Token): Promise<string | null> {
    const command = this.options.prePromote();
    if (command === "") return null;
    const deadlineMs = this.options.prePromoteDeadlineMs ?? prePromoteDeadlineMs;
    const result = await this.#run(command, "promoting", token, deadlineMs);
    if (result.code === 0) return null;
    if (result.code === null || notRunCodes.has(result.code)) {
      const why = result.code === null ? `did not end by itself (${result.why})` : `can not be run: ${result.output}`;
      this.options.log.warning(`pg_replica.pre_promote ${why}; promoting without its word`);
      return null;
    }
    return `pg_replica.pre_promote exited with ${result.code}${result.output === "" ? "" : `: ${result.output}`}`;
  }

  /**
   * Under which token the server takes writes now, if it does; a change is told. An old primary may be cut off, or down, for hours
   * before it is a standby: its virtual address must not wait for that.
   */
  writesUnder(token: Token | null): void {
    const before = this.#primaryUnder;
    if (token !== null && !tokensEqual(token, before)) this.roleChanged("primary", token);
    else if (token === null && before !== null) this.roleChanged("fenced", before);
  }

  /** Returns at once. */
  roleChanged(role: "primary" | "fenced" | "standby", token: Token): void {
    this.#primaryUnder = role === "primary" ? token : null;
    const command = this.options.onRoleChange();
    if (command === "") return;
    this.#roleChange = this.#roleChange.then(() => this.#tell(command, role, token));
  }

  async #tell(command: string, role: string, token: Token): Promise<void> {
    const result = await this.#run(command, role, token, this.options.roleChangeDeadlineMs ?? roleChangeDeadlineMs);
    if (result.code === 0) return;
    const why = result.why === "" ? `exit code ${result.code}` : result.why;
    this.options.log.warning(`pg_replica.on_role_change failed (${why}) ${result.output}`);
  }

  /** @returns why not, when the machine has no memory for another process, for example */
  #start(command: string, args: readonly string[], environment: NodeJS.ProcessEnv): ChildProcess | string {
    try {
      return spawn("/bin/sh", ["-c", `${command} "$@"`, "pg_replica", ...args], {
        stdio: ["ignore", "pipe", "pipe"],
        // A process group of its own, to be ended as a whole.
        detached: true,
        env: { ...process.env, ...environment },
      });
    } catch (error) {
      return describeError(error);
    }
  }

  #run(command: string, role: string, token: Token, deadlineMs: number): Promise<HookResult> {
    const name = this.options.nodeName;
    return new Promise((resolve) => {
      const child = this.#start(command, [role, name, formatToken(token)], {
        PG_REPLICA_ROLE: role,
        PG_REPLICA_NODE: name,
        PG_REPLICA_TOKEN: formatToken(token),
      });
      if (typeof child === "string") return resolve({ code: null, output: "", why: child });
      let output = "";
      const collect = (chunk: Buffer) => {
        if (output.length < keptOutput) output += chunk.toString("utf8").slice(0, keptOutput);
      };
      // Without descriptors there are none, and the error comes later.
      child.stdout?.on("data", collect);
      child.stderr?.on("data", collect);
      let timer = setTimeout(() => {
        const problem = killGroup(child);
        // What waits for a dead file server does not end by a signal.
        timer = setTimeout(() => done(null, problem ?? "it does not end when it is killed"), killPatienceMs);
      }, deadlineMs);
      const done = (code: number | null, why: string) => {
        clearTimeout(timer);
        resolve({ code, output: output.trim().slice(0, keptOutput), why });
      };
      child.on("error", (error) => done(null, error.message));
      child.on("exit", (code, signal) => done(code, signal === null ? "" : `ended by ${signal}`));
    });
  }
}

/** @returns why it could not be killed: what runs as another user by sudo takes no signals from here */
function killGroup(child: ChildProcess): string | null {
  if (child.pid === undefined) return null;
  try {
    process.kill(-child.pid, "SIGKILL");
    return null;
  } catch (error) {
    return `it can not be killed: ${describeError(error)}`;
  }
}
