/**
 * What a reader who has not authenticated may see of a node's view. Every response to such a reader is built from the result.
 *
 * The nodes, their addresses, roles and positions, and the names of slots and proxies are harmless. Parameters, paths, the location
 * of a repository, and the names of users, databases and applications are not. Nor is a text that can quote a tool or an error.
 */

import type { ViewWithFacts } from "../../control/diagnosis/rehearsal.js";
import { noPrimaryYet } from "../../control/failover/waits.js";
import type { ForeignSlot } from "../../control/peers/gossip.js";
import type { Maintenance } from "../../control/state/member.js";
import type { ScheduledRestart } from "../../control/state/planned.js";
import type { Tags } from "../../control/state/tags.js";
import type { Lapses } from "../../control/values/lapses.js";
import type { LossView } from "../../control/view/losses.js";
import type { CoreView, MemberView, NodeView } from "../../control/view/node-view.js";
import type { RetentionView } from "../../control/view/retention.js";
import { each, type Field, fields, hidden, type Item, type Rules, shown, unprinted } from "../allow-list.js";
import { httpFeatures } from "../features.js";
import { policyRules } from "./config.js";
import { anonymousFindings } from "./findings.js";
import { anonymousHistory, anonymousToken } from "./history.js";
import { anonymousOperations } from "./operations.js";

const tags = fields<Tags>({
  nofailover: shown,
  failoverPriority: shown,
  nosync: shown,
  noloadbalance: shown,
  site: shown,
  novote: shown,
  replicatefrom: shown,
  delayed: shown,
  // Operators set these for load balancers to read.
  custom: (custom) => custom,
});

const self = fields<CoreView["self"]>({
  id: shown,
  name: shown,
  role: shown,
  state: shown,
  raftRole: shown,
  term: shown,
  timeline: shown,
  receiveLsn: shown,
  replayLsn: shown,
  flushLsn: shown,
  lagBytes: shown,
  lagSeconds: shown,
  replayedCommitAtMs: shown,
  leaderSeenAtMs: shown,
  serverVersion: shown,
  serverVersionNum: shown,
  postmasterStartTime: shown,
  startupLsn: shown,
  shutdownAdvancedAtMs: shown,
  rejoinGivenUp: shown,
  pendingRestart: shown,
  replayPaused: shown,
  replayDelayMs: shown,
  diverged: shown,
  mayBeOutdated: shown,
  incomplete: shown,
  writable: shown,
  leaseRemainingMs: shown,
  lapses: fields<Lapses>({ count: shown, totalMs: shown, inLastHour: shown }),
  token: anonymousToken,
  tags,
  maximumLagOnFailover: shown,
  maximumLagTimeMs: shown,
  loopAgeMs: shown,
  loopLagMs: shown,
  longestStallMs: shown,
  unfit: () => "see the server log",
  walFreeBytes: shown,
  certificateEndMs: shown,
});

const members = each<MemberView>({
  id: shown,
  name: shown,
  host: shown,
  port: shown,
  dsn: () => "",
  apiUrl: shown,
  role: shown,
  raftRole: shown,
  state: shown,
  timeline: shown,
  lsn: shown,
  receiveLsn: shown,
  lagBytes: shown,
  receiveLagBytes: shown,
  lastingLagBytes: shown,
  syncState: shown,
  tags,
  maintenance: fields<Maintenance>({ sinceMs: shown }),
  planned: shown,
  lastSeenMs: shown,
  unheard: shown,
  connectionFailure: shown,
  credentialsDiffer: shown,
  pendingRestart: shown,
  pendingSettings: () => [],
  replacedPrograms: hidden,
  serverVersion: shown,
  scheduledRestart: fields<ScheduledRestart>({
    dueMs: shown,
    inPlace: shown,
    timeoutMs: shown,
    pendingOnly: shown,
    role: shown,
    olderThan: shown,
  }),
  foreignSlots: each<ForeignSlot>({ name: shown, kind: shown, isIdle: shown }),
  config: hidden,
  findings: anonymousFindings,
  facts: unprinted,
  mismatches: anonymousFindings,
  problem: () => null,
  version: shown,
  upstream: shown,
  readsArchive: shown,
  rejoinPercent: shown,
  task: shown,
  held: () => "see the server log",
  leaseRemainingMs: shown,
});

/** The waits for an election, for an opening and for standbys name only nodes and positions. The others can quote a hook or an error. */
function anonymousWait(text: string, { commitsWait }: Pick<CoreView, "commitsWait">): string {
  const isHarmless = commitsWait || text.startsWith(noPrimaryYet) || /^waiting for \S+ to accept writes/.test(text);
  return isHarmless ? text : 'waiting; "pg_replica explain" says for what';
}

function anonymousLoss(_text: string, { node, transactions }: LossView): string {
  if (transactions === null) return `The change of primary from ${node} may have lost commits`;
  return `The change of primary from ${node} has lost ${transactions} committed transaction${transactions === 1 ? "" : "s"}`;
}

const coreRules: Rules<CoreView & Pick<ViewWithFacts, "election">> = {
  clusterId: shown,
  clusterName: shown,
  configVersion: shown,
  protocol: shown,
  systemIdentifier: shown,
  generation: fields<Field<CoreView, "generation">>({ number: shown, serverMajor: shown }),
  isStopped: shown,
  self,
  leader: shown,
  primary: shown,
  standbyCluster: fields<Field<CoreView, "standbyCluster">>({
    leader: shown,
    hosts: shown,
    slot: shown,
    readsArchive: shown,
    handedOver: unprinted,
    wantsQuorum: shown,
  }),
  token: anonymousToken,
  phase: shown,
  synchronous: shown,
  awaitsQuorumMode: shown,
  lacksChosenMode: shown,
  syncSet: fields<Field<CoreView, "syncSet">>({ members: shown, acks: shown, isChanging: shown }),
  policies: fields<Field<CoreView, "policies">>(policyRules),
  paused: shown,
  scheduled: fields<Field<CoreView, "scheduled">>({ atMs: shown, from: shown, to: shown }),
  waitingFor: anonymousWait,
  commitsWait: shown,
  planned: shown,
  switchover: shown,
  promotionAdvances: shown,
  operations: anonymousOperations,
  operationIdleMs: shown,
  retention: fields<RetentionView>({
    slots: each<Item<RetentionView, "slots">>({ name: shown, plugin: shown, restartLsn: shown }),
    nativeSlots: shown,
    lostSlots: shown,
    archivedLsn: shown,
  }),
  quorum: shown,
  commitStalled: shown,
  leaseMs: shown,
  commit: shown,
  applied: shown,
  members,
  history: anonymousHistory,
  losses: each<LossView>({
    node: shown,
    atMs: shown,
    transactions: shown,
    text: anonymousLoss,
    advice: (advice) => `See "pg_replica history". ${advice}`,
    isRecent: shown,
  }),
  forks: each<Item<CoreView, "forks">>({ token: anonymousToken, timeline: shown, forkLsn: shown }),
  version: shown,
  proxies: unprinted,
  election: unprinted,
};

const viewRule = httpFeatures.derive(() =>
  fields({ ...httpFeatures.merge(({ anonymous }) => anonymous), ...coreRules } as Rules<NodeView>),
);

export function anonymousView(view: NodeView): NodeView {
  return viewRule()(view);
}
