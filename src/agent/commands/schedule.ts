/** Schedules a switchover, cancels it, and starts it when it is due. */

import * as v from "valibot";
import { dueSwitchover } from "../../control/failover/schedule.js";
import { conflictOf } from "../../control/operations/conflict.js";
import type { CommandBody, Outcome } from "../../control/state/entries.js";
import { nodeName } from "../../control/state/queries.js";
import type { NodeId } from "../../raft/types.js";
import type { RaftDriver } from "../consensus/raft-driver.js";
import { CommandError } from "../errors.js";
import { command } from "../requests/command.js";
import { accepted, type CommandContext, primaryId, resolveTarget, targetName } from "../requests/context.js";
import { checkedByHandler, expectedPrimary, flag, noArgs, nodeArg } from "../requests/schemas.js";
import type { Clock } from "../runtime/clock.js";
import type { Logger } from "../runtime/logger.js";
import { requireSafeSwitchover } from "./preflight.js";
import { parseTime } from "./schedule-time.js";
import { drainArgs, drainOptions } from "./switchover.js";
import { protectUnloggedRows } from "./unlogged.js";

const scheduleArgs = v.object({
  /** For `parseTime`. */
  at: checkedByHandler<string>(),
  target: nodeArg,
  from: expectedPrimary,
  /** As for `failover`. */
  warned: flag,
  ...drainArgs,
});

export const schedule = command({
  args: scheduleArgs,
  result: v.string(),
  permission: "operate",
  grantable: true,
  hasDryRun: true,
  runsOn: "receiver",
  run: scheduleSwitchover,
});

export const unschedule = command({
  args: noArgs,
  result: v.string(),
  permission: "operate",
  grantable: true,
  hasDryRun: true,
  runsOn: "receiver",
  async run(context) {
    accepted(context, await context.submit({ type: "unschedule" }));
    return "scheduled switchover deleted";
  },
});

async function scheduleSwitchover(context: CommandContext, args: v.InferOutput<typeof scheduleArgs>): Promise<string> {
  const state = context.state();
  const { current } = state;
  const holder = primaryId(state);
  if (current === null || holder === null || state.phase.kind !== "steady" || !(await context.primaryHealthy())) {
    throw new CommandError("no-primary", "there is no healthy primary to switch over from", "See pg_replica.status().");
  }
  const name = nodeName(state, holder);
  if (typeof args.from === "string" && args.from !== name) {
    throw new CommandError("other-primary", `${args.from} is not the primary: the primary is ${name}`, "");
  }
  const dueMs = dueTime(args.at, context.clock.wallMs());
  const target = resolveTarget(state, args.target);
  if (target === holder) {
    throw new CommandError("is-primary", `${name} is already the primary`, "Name another node.", "22023");
  }
  await requireSafeSwitchover(context, target, args.force === true);
  const protection = await protectUnloggedRows(context, args.warned === true);
  const due = new Date(dueMs).toISOString();
  accepted(
    context,
    await context.submit({ type: "schedule", from: current, target, dueMs, due, ...drainOptions(args), ...protection }),
  );
  return `switchover from ${name} to ${targetName(state, target)} scheduled for ${due}`;
}

export function dueTime(at: unknown, nowMs: number): number {
  const dueMs = parseTime(at);
  if (dueMs > nowMs) return dueMs;
  throw new CommandError("past", `${String(at)} is in the past`, "Specify a time in the future.", "22023");
}

export interface ScheduledSwitchoversOptions {
  readonly clock: Clock;
  readonly driver: Pick<RaftDriver, "state" | "status">;
  readonly submit: (command: CommandBody) => Promise<Outcome>;
  /** Rejects with code "not-ready" if the switchover fails its readiness checks. */
  readonly preflight: (target: string | null, force: boolean) => Promise<unknown>;
  readonly log: Pick<Logger, "warning">;
}

/** Runs on every node, but only the Raft leader starts a switchover. */
export class ScheduledSwitchovers {
  readonly #options: ScheduledSwitchoversOptions;
  #submitting = false;

  constructor(options: ScheduledSwitchoversOptions) {
    this.#options = options;
  }

  get hasWork(): boolean {
    return this.#options.driver.state.scheduled !== undefined;
  }

  poll(wallMs: number = this.#options.clock.wallMs()): void {
    const { driver } = this.#options;
    if (this.#submitting || driver.status().role !== "leader") return;
    const command = dueSwitchover(driver.state, wallMs);
    if (command?.type !== "startScheduled") return;
    this.#submitting = true;
    void this.#start(command).finally(() => {
      this.#submitting = false;
    });
  }

  async #start(command: Extract<CommandBody, { type: "startScheduled" }>): Promise<void> {
    const { driver, submit, log } = this.#options;
    const { scheduled } = driver.state;
    const refusal = command.missed ? null : await this.#refusal(scheduled?.target ?? null);
    // The schedule or the cluster may have changed while the checks ran.
    if (
      driver.state.scheduled !== scheduled ||
      driver.state.phase.kind !== "steady" ||
      driver.status().role !== "leader"
    )
      return;
    const commands: CommandBody[] = [command];
    if (refusal !== null && driver.state.handover === null) {
      // No entry drops a schedule with a reason. Proposed in the same turn, the cancellation shares the commit of
      // the start, so it is applied before the primary finishes the checkpoint that precedes its shutdown.
      const text = `The scheduled switchover was canceled: ${refusal}.`;
      commands.push({ type: "cancelHandover", from: command.from, text });
      log.warning(text);
    }
    const [outcome] = await Promise.all(commands.map((body) => submit(body)));
    if (outcome?.ok === false) log.warning(`the scheduled switchover was not started: ${outcome.message}`);
  }

  /** Other obstacles, such as an ineligible target, are recorded in history when the command is applied. */
  #refusal(target: NodeId | null): Promise<string | null> {
    const { driver, preflight } = this.#options;
    const conflict = conflictOf(driver.state);
    if (conflict !== null) return Promise.resolve(conflict.message);
    const force = driver.state.scheduled?.drain?.force === true;
    return preflight(target === null ? null : nodeName(driver.state, target), force).then(
      () => null,
      (error: unknown) => (error instanceof CommandError && error.code === "not-ready" ? error.message : null),
    );
  }
}
