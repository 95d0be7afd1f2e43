/** Checks the options of `restart`, and chooses the nodes to restart. */
import {
  chooseOrder,
  isPending,
  type OrderOptions,
  type PendingByNode,
  type RestartOrder,
} from "../../agent/operations/rolling-restart/plan.js";
import type { DrainOptions } from "../../control/state/planned.js";
import type { MemberView, NodeView } from "../../control/view/node-view.js";
import { whyNotPromoted } from "../../control/view/progress.js";
import { memberNamed } from "../client/agent-client.js";
import { CliError } from "../errors.js";
import { rethrowForCli } from "../operations/errors.js";
import type { ChangeOptions } from "../output/terminal.js";

export interface RestartOptions extends ChangeOptions, OrderOptions {
  /** Null for a rolling restart. */
  readonly node: string | null;
  readonly rolling: boolean;
  /** The time of a scheduled restart. */
  readonly at?: string | undefined;
  /** The time allowed for each server. */
  readonly deadlineMs: number;
  readonly drain?: DrainOptions | undefined;
}

/** @throws CliError if the options conflict or the cluster is not ready */
export function planRestart(view: NodeView, options: RestartOptions, pending: PendingByNode = new Map()): RestartOrder {
  checkUsage(options);
  if (options.node !== null) {
    const member = serverNamed(view, options.node);
    if (options.inPlace !== true) refuseFailover(view, member);
    return { restarts: !options.pendingOnly || isPending(member, pending) ? [member.name] : [], switchover: null };
  }
  if (options.candidate !== null) {
    if (view.standbyCluster !== undefined)
      throw new CliError("bad-usage", "--candidate cannot be used in a standby cluster", "");
    serverNamed(view, options.candidate);
  }
  try {
    return chooseOrder(view, options, pending);
  } catch (error) {
    return rethrowForCli(error);
  }
}

function checkUsage({ node, rolling, candidate, inPlace, at }: RestartOptions): void {
  if ((node === null) === !rolling) {
    throw new CliError("bad-usage", "specify a node, or --rolling for all nodes", "See pg_replica list.");
  }
  if (candidate !== null && !rolling) throw new CliError("bad-usage", "--candidate requires --rolling", "");
  if (candidate !== null && inPlace === true) {
    throw new CliError("bad-usage", "--candidate cannot be used with --in-place", "");
  }
  if (at !== undefined && rolling) {
    throw new CliError(
      "bad-usage",
      "--scheduled cannot be used with --rolling",
      "Schedule each node at a different time.",
    );
  }
}

function refuseFailover(view: NodeView, { name }: MemberView): void {
  if (name !== view.primary || view.paused) return;
  if (!view.members.some((other) => other.name !== name && whyNotPromoted(other) === null)) return;
  throw new CliError(
    "is-primary",
    `${name} is the primary, and restarting it would cause a failover`,
    "Use pg_replica restart --rolling, or add --in-place to keep it as the primary.",
  );
}

export function serverNamed(view: NodeView, node: string): MemberView {
  const member = memberNamed(view, node);
  if (member.role !== "witness") return member;
  throw new CliError("witness", `${node} is a witness: it has no server`, "Restart it as a service.");
}
