/** The commands that report the cluster as one agent sees it. */
import * as v from "valibot";
import { type Diagnosis, diagnose } from "../../control/diagnosis/diagnosis.js";
import { formatToken } from "../../control/values/token.js";
import type { NodeView } from "../../control/view/node-view.js";
import { healthyPrimary } from "../../control/view/progress.js";
import { type StartupWaitOptions, waitForStartup } from "../peers/startup-wait.js";
import { command } from "../requests/command.js";
import { flag, noArgs, onlyNode, outline } from "../requests/schemas.js";
import { historyRow } from "./history-row.js";

/** The extension's SQL functions declare the columns. */
const row = v.record(v.string(), v.unknown());

const viewSchema = outline<NodeView>(
  v.object({
    self: v.object({ name: v.string(), role: v.string() }),
    phase: v.string(),
    members: v.array(v.object({ id: v.number(), name: v.string(), role: v.string(), state: v.string() })),
    history: v.array(v.object({ index: v.number(), text: v.string() })),
  }),
);

export const status = command({
  args: noArgs,
  result: row,
  permission: "read",
  grantable: true,
  runsOn: "receiver",
  run: (context) => statusRow(context.view()),
});

export const members = command({
  args: noArgs,
  result: v.array(row),
  permission: "read",
  grantable: true,
  runsOn: "receiver",
  run: (context) => memberRows(context.view(), context.clock.wallMs()),
});

/** With `informed`, a new agent first waits as it does before a change. */
export const view = command({
  args: v.object({ informed: flag }),
  result: viewSchema,
  permission: "read",
  grantable: true,
  runsOn: "receiver",
  run: (context, { informed }, node: StartupWaitOptions) =>
    informed ? waitForStartup(node).then(() => context.view()) : context.view(),
});

export const nodeView = command({
  args: onlyNode,
  result: viewSchema,
  permission: "read",
  grantable: true,
  runsOn: "namedNode",
  run: (context) => context.view(),
});

export const history = command({
  args: noArgs,
  result: v.array(row),
  permission: "read",
  grantable: true,
  runsOn: "receiver",
  run: (context) => context.view().history.map(historyRow),
});

export const readiness = command({
  args: noArgs,
  result: outline<Diagnosis[]>(v.array(row)),
  permission: "read",
  grantable: true,
  runsOn: "receiver",
  run: (context) => diagnose(context.view()),
});

function statusRow(view: NodeView): Record<string, unknown> {
  const { self } = view;
  return {
    node_id: self.name,
    // Use the member view, in which a primary with an expired lease is not shown as primary.
    role: view.members.find(({ id }) => id === self.id)?.role ?? self.role,
    raft_role: self.raftRole,
    term: self.term,
    leader: view.leader,
    primary: healthyPrimary(view)?.name ?? null,
    token: view.token === null ? null : formatToken(view.token),
    timeline: self.timeline,
    receive_lsn: self.receiveLsn,
    replay_lsn: self.replayLsn,
    flush_lsn: self.flushLsn,
    lag_bytes: self.lagBytes,
    lag_seconds: self.lagSeconds,
    lease_remaining_ms: self.leaseRemainingMs,
    synchronous: view.synchronous,
    paused: view.paused,
    waiting_for: view.waitingFor,
    version: view.version,
  };
}

function memberRows(view: NodeView, wallMs: number): Array<Record<string, unknown>> {
  return view.members.map((member) => ({
    node_id: member.name,
    host: member.host,
    port: member.port,
    role: member.role,
    raft_role: member.raftRole,
    state: member.state,
    timeline: member.timeline,
    lsn: member.lsn,
    lag_bytes: member.lagBytes,
    sync_state: member.syncState,
    tags: member.tags,
    pending_restart: member.pendingSettings,
    problem: member.problem,
    version: member.version,
    maintenance_since: member.maintenance === undefined ? null : new Date(member.maintenance.sinceMs).toISOString(),
    last_seen: member.lastSeenMs === null ? null : new Date(wallMs - member.lastSeenMs).toISOString(),
  }));
}
