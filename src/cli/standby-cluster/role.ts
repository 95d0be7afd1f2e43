/** `demote-cluster`, `promote-cluster` and `set-upstream`, and a change of the standby leader. */

import { setTimeout as sleep } from "node:timers/promises";
import type { ArgsOf } from "../../agent/api/table.js";
import type { RoleChange } from "../../agent/commands/standby.js";
import { hasRepository } from "../../control/features.js";
import { tokensEqual } from "../../control/values/token.js";
import { isUnable } from "../../control/values/unable.js";
import type { NodeView } from "../../control/view/node-view.js";
import {
  cancellation,
  describeUpstream,
  hasNewPrimary,
  isRoleChangeAdvancing,
  standbyLeaderOf,
} from "../../control/view/progress.js";
import { type AgentClient, readInformedView, readLaterView } from "../client/agent-client.js";
import { tokenText } from "../cluster-output.js";
import { CliError, exitCodes } from "../errors.js";
import { type Cell, formatted, parseFormat } from "../output/formats.js";
import { type ChangeOptions, confirm, isAgreed, type Terminal } from "../output/terminal.js";
import type { RoleFlags } from "./flags.js";

/** Clients are waiting during a planned swap, so this is short. */
const pollMs = 20;
/** The pause before a refused promotion is repeated, by error code. Each request to a silent agent logs an error there. */
const retryMs: Readonly<Record<string, number>> = { replaying: pollMs, "upstream-silent": 250 };

interface Request {
  readonly command: "demoteCluster" | "promoteCluster" | "setUpstream";
  readonly args: ArgsOf<Request["command"]>;
  readonly describe: (change: RoleChange) => string;
  /** Returns true once the change is complete, or what is missing. @throws CliError if it has failed */
  readonly progress: (before: NodeView, view: NodeView) => true | string;
  readonly result: (change: RoleChange, view: NodeView) => string;
  /** What the operator has to do next. */
  readonly remains?: (view: NodeView) => readonly string[];
}

type Run = (agent: AgentClient, flags: RoleFlags, terminal: Terminal) => Promise<void>;

const demote: Run = (agent, flags, terminal) =>
  changeRole(agent, flags, terminal, {
    command: "demoteCluster",
    args: {
      ...upstreamArguments(flags),
      allow_data_loss: flags.allowDataLoss,
      drain_timeout: flags.drainTimeout,
      force: flags.force,
    },
    describe: ({ lossless, node }) =>
      lossless
        ? `stop the primary ${node} and hand over to the other cluster`
        : "stop accepting writes and follow the upstream, discarding every commit that it lacks",
    progress: (before, view) => {
      // The other cluster asks a server for the offer, and the only one may be restarting.
      if (view.standbyCluster?.handedOver)
        return view.members.some(({ role }) => role === "standby") || "no server is running to confirm the demotion";
      if (view.standbyCluster !== undefined) return true;
      const failure = tokensEqual(before.token, view.token)
        ? cancellation(before, view)?.text
        : "a failover has canceled the demotion";
      if (failure === undefined) return view.switchover ?? "the primary has not stopped";
      throw new CliError(
        "cancelled",
        failure,
        "This cluster keeps its role. See pg_replica history.",
        exitCodes.failed,
      );
    },
    result: (_, { standbyCluster }) =>
      standbyCluster?.handedOver
        ? `this is now a standby cluster, stopped at ${standbyCluster.handedOver.lsn}; run "pg_replica promote-cluster" on the other cluster`
        : "this is now a standby cluster; nodes that have diverged from the upstream will be rewound",
  });

const promote: Run = (agent, flags, terminal) =>
  changeRole(agent, flags, terminal, {
    command: "promoteCluster",
    args: { target: flags.candidate, allow_data_loss: flags.allowDataLoss, force: flags.force },
    describe: ({ node, lsn, lossless }) =>
      `promote ${node} at ${lsn}, ${lossless ? "losing nothing" : "accepting the loss of data"}`,
    progress: (before, view) => hasNewPrimary(before, view) || (view.waitingFor ?? "no node accepts writes yet"),
    result: (_, view) => `${view.primary} is the primary`,
    remains: (view) => [
      'Give the applications the URI of this cluster ("pg_replica uri"), or of its proxies ("pg_replica proxy setup").',
      ...(hasRepository(view)
        ? []
        : ['This cluster has no managed backups. To set them up, run "pg_replica backup setup".']),
    ],
  });

const setUpstream: Run = (agent, flags, terminal) =>
  changeRole(agent, flags, terminal, {
    command: "setUpstream",
    args: upstreamArguments(flags),
    describe: () => "follow the new upstream, rewinding any node that has diverged from it",
    progress: (before, view) => !tokensEqual(before.token, view.token) || "this node has not applied the change",
    result: (_, view) => `this cluster now follows ${describeUpstream(view)}`,
  });

export const roleCommands = { "demote-cluster": demote, "promote-cluster": promote, "set-upstream": setUpstream };

function upstreamArguments({ upstream, upstreamSlot, restoreCommand }: RoleFlags): ArgsOf<"setUpstream"> {
  return { upstream, slot: upstreamSlot, restore_command: restoreCommand };
}

async function changeRole(agent: AgentClient, flags: RoleFlags, terminal: Terminal, request: Request): Promise<void> {
  const format = parseFormat(flags.format ?? "pretty");
  const before = await readInformedView(agent);
  const call = (more: object) =>
    callWhenReady(agent, request.command, { ...request.args, ...more }, flags.timeout * 1000);
  const show = (change: RoleChange, view: NodeView, text: string) => {
    const data = resultData(change, view, flags.dryRun === true);
    terminal.print(formatted(format, { ...data, warnings: change.warnings }, [Object.keys(data), [data]], () => text));
  };
  const warn = ({ warnings }: RoleChange) => {
    for (const warning of warnings) terminal.note(`warning: ${warning}`);
  };
  // The checks take several round trips to the other site, so with --yes they run only once.
  const plan = flags.yes === true && flags.dryRun !== true ? null : await call({ dry_run: true });
  if (plan !== null) {
    warn(plan);
    if (flags.dryRun === true) return show(plan, before, `would do: ${request.describe(plan)}`);
    await confirm(terminal, `${request.describe(plan)} (in cluster ${before.clusterId})`, false);
  }
  const change = await call(plan === null ? {} : { from: plan.from });
  warn({ ...change, warnings: change.warnings.filter((warning) => !plan?.warnings.includes(warning)) });
  const after = await waitFor(agent, before, flags.timeout * 1000, (view) => request.progress(before, view));
  show(change, after, request.result(change, after));
  for (const step of request.remains?.(after) ?? []) terminal.note(step);
}

function resultData(
  { lossless, lostBytes, node, lsn }: RoleChange,
  view: NodeView,
  dryRun: boolean,
): Record<string, Cell> {
  return {
    dry_run: dryRun,
    cluster: view.clusterId,
    role: view.standbyCluster === undefined ? "primary" : "standby",
    token: tokenText(view.token),
    node,
    lsn: lsn ?? view.standbyCluster?.handedOver?.lsn ?? null,
    lossless,
    lost_bytes: lostBytes,
  };
}

/** Repeats a promotion while the upstream's last WAL is being replayed, or its agent is restarting. */
async function callWhenReady(
  agent: AgentClient,
  command: Request["command"],
  args: Request["args"],
  timeoutMs: number,
): Promise<RoleChange> {
  const untilMs = performance.now() + timeoutMs;
  for (;;) {
    try {
      return await agent.call(command, args);
    } catch (error) {
      const pauseMs = error instanceof CliError ? retryMs[error.code] : undefined;
      if (pauseMs === undefined || performance.now() >= untilMs) throw error;
      await sleep(pauseMs);
    }
  }
}

async function waitFor(
  agent: AgentClient,
  before: NodeView,
  timeoutMs: number,
  progress: (view: NodeView) => true | string,
): Promise<NodeView> {
  for (let untilMs = performance.now() + timeoutMs; ; await sleep(pollMs)) {
    const view = await readLaterView(agent, before);
    const missing = isUnable(view) ? view.why : progress(view);
    if (!isUnable(view) && missing === true) return view;
    if (!isUnable(view) && isRoleChangeAdvancing(view)) untilMs = performance.now() + timeoutMs;
    if (performance.now() < untilMs) continue;
    const message = `the change did not finish within ${timeoutMs / 1000} s: ${missing}`;
    throw new CliError("timeout", message, "It may still be in progress. See pg_replica list.", exitCodes.failed);
  }
}

/** What `switchover` and `failover` do in a standby cluster. */
export async function moveStandbyLeader(
  agent: AgentClient,
  before: NodeView,
  options: ChangeOptions & { readonly kind: string; readonly candidate: string | null; readonly deadlineMs: number },
  terminal: Terminal,
): Promise<void> {
  const { candidate: target, deadlineMs } = options;
  const args = { target, planned: options.kind === "switchover" };
  await agent.call("failover", { ...args, dry_run: true });
  const what = `make ${target ?? "the most advanced other node"} the standby leader`;
  if (!(await isAgreed(terminal, what, options, ` (in cluster ${before.clusterId})`))) return;
  const text = await agent.call("failover", args);
  await waitFor(
    agent,
    before,
    deadlineMs,
    (view) => (!tokensEqual(before.token, view.token) && standbyLeaderOf(view) !== undefined) || "no new leader",
  );
  terminal.print(text);
}
