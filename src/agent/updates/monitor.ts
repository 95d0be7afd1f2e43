/**
 * Reports programs that were replaced under this node, and restarts the server where its package would have. The node
 * starts a rolling restart of itself alone. Only one operation can be active, so nodes that were updated together take turns.
 */
import { describeError } from "../../control/errors.js";
import { nextOperationId } from "../../control/operations/progress.js";
import {
  describeUpdate,
  type Program,
  type Update,
  updateFinding,
  updateUser,
  whyLeftToOperator,
} from "../../control/server/updates.js";
import type { Finding } from "../../control/values/findings.js";
import type { MemberView, NodeView } from "../../control/view/node-view.js";
import type { NodeId } from "../../raft/types.js";
import type { NodeContext } from "../context.js";
import type { Environment } from "../environment.js";
import { planFor, type RestartOrder } from "../operations/rolling-restart/plan.js";
import { withTimeout } from "../runtime/clock.js";
import { Problems } from "../runtime/logger.js";
import { singleFlight } from "../runtime/single-flight.js";
import { codeOf, type StepContext } from "../steps/step.js";
import { isOwnPrimary, membersDown, successorsAfterUpdate, whyWait, yieldsToStandbys } from "./turn.js";

export interface UpdateMonitorOptions extends Pick<NodeContext, "clock" | "log" | "config"> {
  readonly findUpdate: Environment["findUpdate"];
  readonly isServerUp: () => boolean;
  readonly view: () => NodeView;
  readonly call: StepContext["call"];
  /** True if that standby lacks a slot or unarchived WAL. */
  readonly lacksRetained: (id: NodeId) => boolean;
}

/** Lets the package manager reach its next package, and a server that has just restarted show that it stays up. */
const settleMs = 5000;
/** A standby that has not begun its restart in this time is not going to, and the primary's clients may be failing. */
const yieldMs = 45_000;
/** Lets a member that is only restarting return, so that the primary can switch over. */
const absenceMs = 30_000;
const retryMs = 30_000;
const checkTimeoutMs = 2000;
const restartTimeoutMs = 300_000;
const witnessRestart = 'Restart the witness. Under systemd, run "systemctl restart pg_replica-witness" on its host.';
const rollingRestart = 'Run "pg_replica restart --rolling --pending".';

export class UpdateMonitor {
  readonly #options: UpdateMonitorOptions;
  readonly #problems: Problems;
  #update: Update | null = null;
  #probing: Promise<void> | null = null;
  /** Since when nothing has stood in the way of the restart. */
  #clearSinceMs: number | null = null;
  /** The names of the members that have been down for all of that time. */
  #down = "";
  /** When the restart may begin, or null while something holds it back. */
  #dueAtMs: number | null = null;
  #retryAtMs = 0;
  #attempts = 0;
  #outlook = rollingRestart;

  constructor(options: UpdateMonitorOptions) {
    this.#options = options;
    this.#problems = new Problems(options.log, options.clock.now);
  }

  get replaced(): readonly Program[] {
    return this.#current?.programs ?? [];
  }

  get findings(): Finding[] {
    const update = this.#current;
    return update === null ? [] : [updateFinding(update, this.#isWitness ? witnessRestart : this.#outlook)];
  }

  readonly tick = singleFlight(async () => {
    await this.#probe(false);
    this.#reschedule();
    if (this.#isDue) await this.#restart();
  });

  /** Examines the programs again, because an installation may have begun since the last tick. */
  async check(): Promise<void> {
    const { clock, findUpdate } = this.#options;
    if (findUpdate !== undefined) await withTimeout(clock, checkTimeoutMs, this.#probe(true));
  }

  get #isWitness(): boolean {
    return this.#options.config().kind === "witness";
  }

  get #isRunning(): boolean {
    return this.#isWitness || this.#options.isServerUp();
  }

  get #current(): Update | null {
    return this.#update !== null && this.#isRunning ? this.#update : null;
  }

  async #probe(recheck: boolean): Promise<void> {
    const { findUpdate } = this.#options;
    if (findUpdate === undefined || !this.#isRunning) return;
    this.#probing ??= findUpdate(recheck)
      .then((update) => this.#note(update))
      .catch((error: unknown) => this.#options.log.debug(`could not check for updates: ${describeError(error)}`))
      .finally(() => {
        this.#probing = null;
      });
    await this.#probing;
  }

  #note(update: Update | null): void {
    if (update !== null && update.programs.join() !== this.#update?.programs.join())
      this.#options.log.info(`a restart is pending after an update of ${describeUpdate(update)}`);
    if (update?.installedAtMs !== this.#update?.installedAtMs) {
      this.#attempts = 0;
      this.#clearSinceMs = null;
    }
    this.#update = update;
  }

  get #isDue(): boolean {
    return this.#dueAtMs !== null && this.#options.clock.now() >= this.#dueAtMs;
  }

  #reschedule(): void {
    const update = this.#current;
    if (update === null) {
      this.#hold(rollingRestart);
      return;
    }
    const view = this.#options.view();
    const absent = membersDown(view);
    const advice = this.#whyHeld(update, view, absent);
    if (advice !== null) {
      this.#hold(advice);
      return;
    }
    const nowMs = this.#options.clock.now();
    const down = absent.map(({ name }) => name).join();
    if (down !== this.#down) this.#clearSinceMs = null;
    this.#down = down;
    if (this.#clearSinceMs === null) this.#outlook = "Wait: the node restarts by itself when its turn comes.";
    this.#clearSinceMs ??= nowMs;
    // No standby restarts while a member is down, so there is none to yield to.
    const waitMs = down !== "" ? absenceMs : yieldsToStandbys(view) ? yieldMs : settleMs;
    this.#dueAtMs = Math.max(this.#clearSinceMs + waitMs, this.#retryAtMs);
  }

  #hold(advice: string): void {
    this.#outlook = advice;
    this.#clearSinceMs = null;
    this.#dueAtMs = null;
  }

  /** Returns advice for the operator, or null if the node may restart by itself. */
  #whyHeld(update: Update, view: NodeView, down: readonly MemberView[]): string | null {
    const { restartAfterUpdate, nodeId } = this.#options.config();
    const isEnabled = restartAfterUpdate === "auto" ? update.isRestartSuppressed : restartAfterUpdate === "on";
    // No package of a library or an extension restarts the server, and a new release of pg_replica has upgrade notes to read first.
    if (!isEnabled || !update.programs.includes("PostgreSQL")) return manualRestart(view, down);
    const stop = whyLeftToOperator(view, nodeId, update, this.#attempts);
    if (stop !== null) return `The automatic restart was given up, because ${stop}. ${manualRestart(view, down)}`;
    const wait = update.obstacle ?? whyWait(view, down);
    return wait === null ? null : `The node will restart by itself, but not while ${wait}.`;
  }

  async #restart(): Promise<void> {
    const { clock, call } = this.#options;
    const view = this.#options.view();
    const down = membersDown(view);
    try {
      const order = await this.#chooseOrder(view, down);
      // Like Debian's, a restart ends the transactions that remain. Forcing a switchover would also overrule its hook.
      const drain = { timeoutMs: null, force: order.switchover === null };
      const plan = planFor(view, order, new Map(), { timeoutMs: restartTimeoutMs, drain, keepsUnloggedRows: true });
      this.#reschedule();
      if (!this.#isDue) return;
      // The ID is refused if another operation has started since this view, for example that of another updated node.
      await call("startOperation", { id: nextOperationId(view), plan, user: updateUser });
      this.#attempts++;
    } catch (error) {
      if (codeOf(error) === "in-progress") return;
      this.#problems.warn(`could not start the restart after an update: ${describeError(error)}`);
      this.#outlook = `The automatic restart was refused: ${describeError(error)}. ${manualRestart(view, down)}`;
    }
    this.#retryAtMs = clock.now() + retryMs;
  }

  /** @throws if the server would not start again */
  async #chooseOrder(view: NodeView, down: readonly MemberView[]): Promise<RestartOrder> {
    const { call, lacksRetained } = this.#options;
    const node = view.self.name;
    const isPrimary = isOwnPrimary(view);
    // A switchover would empty the unlogged tables, which Debian's restart keeps. One that has failed is not repeated.
    // With a member down, the successor could need the vote or the confirmations of the server that is restarting.
    const isFirstChoice = isPrimary && this.#attempts === 0 && down.length === 0;
    const maySwitchOver = isFirstChoice && (await call("unloggedWarning", {}).catch(describeError)) === null;
    for (const to of maySwitchOver ? successorsAfterUpdate(view, lacksRetained) : []) {
      const isSafe = await call("preflight", { target: to }).then(
        () => true,
        () => false,
      );
      if (isSafe) return { restarts: [], switchover: { from: node, to } };
    }
    await call("previewRestart", { node, inPlace: isPrimary });
    return { restarts: [node], switchover: null };
  }
}

/** A rolling restart is refused while a server is down. */
function manualRestart(view: NodeView, down: readonly MemberView[]): string {
  if (down.length === 0) return rollingRestart;
  const command = `pg_replica restart ${view.self.name}${isOwnPrimary(view) ? " --in-place" : ""}`;
  return `Run "${command}". While a member is down, this can interrupt writes.`;
}
