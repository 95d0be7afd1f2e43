/**
 * Runs the operator's hooks. `pg_replica.pre_promote` must succeed before a promotion, and `pg_replica.pre_switchover` before a
 * switchover. `pg_replica.on_role_change` is notified at every start and role change.
 */

import { compareTokens, newerToken, parseToken, type Token, tokensEqual } from "../../control/values/token.js";
import type { NodeState } from "../../storage/types.js";
import type { NodeContext } from "../context.js";
import type { Environment } from "../environment.js";
import type { LeaseKeeper } from "./lease.js";
import type { ServerStatus } from "./status.js";

const defaultPrePromoteTimeoutMs = 30_000;
const preSwitchoverTimeoutMs = 60_000;
const defaultRoleChangeTimeoutMs = 30_000;
/** Passed by a node that knows of no promotion yet. */
const noToken: Token = { term: 0, index: 0 };

type Role = "primary" | "fenced" | "standby";

interface RoleCall {
  readonly role: Role;
  readonly token: Token;
}

export interface HooksOptions extends NodeContext {
  readonly runHook: Environment["runHook"];
  readonly roleChangeTimeoutMs?: number;
}

export type PrePromoteResult =
  { readonly kind: "approved" } | { readonly kind: "refused"; readonly why: string } | { readonly kind: "canceled" };

/** Local knowledge only, so that a node without a majority reports its role too. */
export interface ServerCondition {
  /** Null unless the server is running and this agent holds a live lease. */
  readonly lease: { readonly token: Token; readonly open: boolean } | null;
  /** Null until the server has answered. */
  readonly inRecovery: boolean | null;
  readonly isServerGone: boolean;
  /** True while the previous agent's lease could still be running. */
  readonly isAgentNew: boolean;
  /** True if this node has followed a primary since it was last promoted. */
  readonly wasStandby: () => boolean;
  /** The newest promotion that this node has followed or performed. */
  readonly lastToken: () => Token | null;
}

export function serverCondition(
  lease: Pick<LeaseKeeper, "token" | "live" | "open">,
  serverStatus: ServerStatus,
  { pointedAt, promotedUnder }: NodeState,
  isAgentNew: boolean,
): ServerCondition {
  const seen = serverStatus.observation;
  return {
    lease:
      lease.token !== null && lease.live && !serverStatus.serverGone ? { token: lease.token, open: lease.open } : null,
    inRecovery: seen?.inRecovery ?? null,
    isServerGone: serverStatus.serverGone,
    isAgentNew,
    wasStandby: () => compareTokens(parseToken(pointedAt), parseToken(promotedUnder)) > 0,
    lastToken: () =>
      newerToken(newerToken(parseToken(pointedAt), parseToken(promotedUnder)), seen?.markerToken ?? null),
  };
}

export class Hooks {
  readonly #options: HooksOptions;
  /** Calls of `on_role_change` run one at a time, in order. */
  #queue: Promise<void> = Promise.resolve();
  #lastCall: RoleCall | null = null;
  /** True from `pre_switchover` until the next call of `on_role_change`, which may undo its work. */
  #isSwitchingOver = false;
  #runningPrePromote: AbortController | null = null;

  constructor(options: HooksOptions) {
    this.#options = options;
  }

  /** True if `pre_promote` is configured. */
  get mayVeto(): boolean {
    return this.#options.config().prePromote !== "";
  }

  /**
   * Runs `pre_promote`. Only exit code 0 approves, because the hook may be what fences the old primary. Never rejects.
   */
  async prePromote(token: Token): Promise<PrePromoteResult> {
    const { config, runHook, selfName: nodeName } = this.#options;
    const { prePromote: command, prePromoteTimeoutMs: timeoutMs = defaultPrePromoteTimeoutMs } = config();
    if (command === "") return { kind: "approved" };
    this.#runningPrePromote = new AbortController();
    const { signal } = this.#runningPrePromote;
    const failure = await runHook({ command, role: "promoting", nodeName, token, timeoutMs, signal });
    this.#runningPrePromote = null;
    if (signal.aborted) return { kind: "canceled" };
    return failure === null ? { kind: "approved" } : { kind: "refused", why: `pg_replica.pre_promote ${failure}` };
  }

  /** Returns why the hook failed, or null. It is queued with `on_role_change`, which may undo its work. */
  preSwitchover(token: Token, signal: AbortSignal): Promise<string | null> {
    const { config, runHook, log, selfName: nodeName } = this.#options;
    const call = { command: config().preSwitchover, nodeName, token, timeoutMs: preSwitchoverTimeoutMs, signal };
    this.#isSwitchingOver = true;
    const result = this.#queue.then(() => (signal.aborted ? "was canceled" : runHook({ ...call, role: "switchover" })));
    this.#queue = result.then(() => undefined);
    return result.then((failure) => {
      if (failure === null) return null;
      // The result goes into the history, which anyone can read. The output after the colon may quote the command's secrets.
      const [status] = failure.split(": ");
      if (status === failure) return `pg_replica.pre_switchover ${status}`;
      log.warning(`pg_replica.pre_switchover ${failure}`);
      return `pg_replica.pre_switchover ${status} (see the log of node "${nodeName}")`;
    });
  }

  /** Repeats the last `on_role_change` call, so that a router paused by `pre_switchover` resumes after a cancellation. */
  repeatRole(): void {
    const last = this.#lastCall;
    this.#lastCall = null;
    if (last !== null) this.roleChanged(last.role, last.token);
  }

  /** True if `on_role_change` is configured, the role is "primary", and no switchover has run `pre_switchover` since. */
  get canRepeatPrimary(): boolean {
    return this.#lastCall?.role === "primary" && !this.#isSwitchingOver && this.#options.config().onRoleChange !== "";
  }

  /** True if `on_role_change` is configured, and the role is "fenced" or "standby". */
  get canRepeatDemotion(): boolean {
    return this.#lastCall !== null && this.#lastCall.role !== "primary" && this.#options.config().onRoleChange !== "";
  }

  /**
   * Repeats the "primary" call. Resolves with true if the hook ran and succeeded.
   *
   * @param isWritable asked just before the hook starts. The last call alone would not do, because an agent that was frozen
   *   notices only at its next tick that its lease has ended.
   */
  repeatPrimary(isWritable: () => boolean): Promise<boolean> {
    const call = this.#lastCall;
    const result = this.#queue.then(() => {
      if (call === null || call !== this.#lastCall || !this.canRepeatPrimary || !isWritable()) return false;
      return this.#notify(this.#options.config().onRoleChange, call);
    });
    this.#queue = result.then(() => undefined);
    return result;
  }

  /** Called on every tick. The role is derived from the server's condition, however the server got there. */
  observe(condition: ServerCondition): void {
    const { lease, inRecovery, lastToken } = condition;
    // Abort `pre_promote` when the lease ends, because a fencing script that outlived it could hit the next primary.
    if (lease === null) this.#runningPrePromote?.abort();
    const last = this.#lastCall;
    if (lease?.open) this.roleChanged("primary", lease.token);
    else if (last?.role === "primary") this.roleChanged("fenced", last.token);
    else if (inRecovery && last?.role !== "standby") this.roleChanged("standby", lastToken() ?? noToken);
    else if (last === null && !isRolePending(condition)) this.roleChanged("fenced", lastToken() ?? noToken);
  }

  /** Queues a call of `on_role_change`, unless it would repeat the previous one. */
  roleChanged(role: Role, token: Token): void {
    if (this.#lastCall?.role === role && tokensEqual(this.#lastCall.token, token)) return;
    const call = { role, token };
    this.#lastCall = call;
    this.#isSwitchingOver = false;
    const command = this.#options.config().onRoleChange;
    if (command === "") return;
    this.#queue = this.#queue.then(async () => {
      // Skip an outdated "primary" call. After waiting behind a slow call, it could claim an address that a successor
      // has taken over.
      if (role === "primary" && this.#lastCall !== call) return;
      await this.#notify(command, call);
    });
  }

  /** Runs `on_role_change`, and resolves with true if it succeeded. */
  async #notify(command: string, { role, token }: RoleCall): Promise<boolean> {
    const { runHook, selfName: nodeName, log, roleChangeTimeoutMs = defaultRoleChangeTimeoutMs } = this.#options;
    const failure = await runHook({ command, role, nodeName, token, timeoutMs: roleChangeTimeoutMs });
    if (failure !== null) log.warning(`pg_replica.on_role_change ${failure}`);
    return failure === null;
  }
}

/**
 * True if it is too early to report "fenced". A new agent may yet renew a primary's lease, and a standby is not fenced
 * merely because its server is slow to answer.
 */
function isRolePending({ inRecovery, isServerGone, isAgentNew, wasStandby }: ServerCondition): boolean {
  return !isServerGone && (isAgentNew || (inRecovery === null && wasStandby()));
}
