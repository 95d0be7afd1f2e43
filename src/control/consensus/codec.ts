/**
 * Encodes commands and the replicated state as JSON. Both directions are validated, because an entry that cannot be
 * decoded would halt every node that applies it.
 */

import { ControlError, describeError } from "../errors.js";
import { featureEntries, stateFeatures } from "../features.js";
import { checkClusterConfig, checkDocument } from "../state/config.js";
import type { ControlState, CoreState, HistoryEntry, HistoryFact } from "../state/control-state.js";
import type { Durability, SyncSet } from "../state/durability.js";
import { noDurability } from "../state/durability.js";
import type { Command, CoreEntry } from "../state/entries.js";
import type { ClusterStop, Generation } from "../state/generation.js";
import type { JoinToken, Maintenance, Member } from "../state/member.js";
import { withFact, withStorableFacts } from "../state/older-formats.js";
import { checkDrain } from "../state/operations/definition.js";
import {
  checkBaseline,
  checkFailure,
  checkOperation,
  checkPlan,
  checkStepId,
  checkStepReport,
} from "../state/operations/record.js";
import type { CommandOf } from "../state/outcome.js";
import type { DrainOptions, RestartPermit, Scheduled } from "../state/planned.js";
import type { FailoverReason, Loss, Phase, Promotion } from "../state/promotion.js";
import { checkArchiveRecord, checkSlotRecord } from "../state/retention.js";
import type { Demotion, HandedOver, Origin, StandbyCluster, Upstream, UpstreamFailover } from "../state/standby.js";
import { checkTags } from "../state/tags.js";
import type { UpstreamIdentity } from "../types.js";
import * as c from "../values/check.js";
import { parseLsn } from "../values/lsn.js";
import type { Token } from "../values/token.js";

/** @throws ControlError `bad-command` if the command does not match its type */
export function encodeCommand(command: Command): Uint8Array {
  return toBytes(checked(checkCommand, command, "bad-command"));
}

/** @throws ControlError `bad-command`. */
export function decodeCommand(data: Uint8Array): Command {
  return checked(checkCommand, fromBytes(data, "bad-command"), "bad-command");
}

/** Reads only the type of a command, without checking the rest. @throws ControlError `bad-command`. */
export function decodeCommandType(data: Uint8Array): string {
  return String((fromBytes(data, "bad-command") as { readonly type?: unknown } | null)?.type);
}

/** The state for a Raft snapshot; equal states give equal bytes. @throws ControlError `bad-state`. */
export function encodeState(state: ControlState): Uint8Array {
  return toBytes(checked(checkState, withStorableFacts(state), "bad-state"));
}

/** @throws ControlError `bad-state`. */
export function decodeState(data: Uint8Array): ControlState {
  const state = checked(checkState, fromBytes(data, "bad-state"), "bad-state");
  return { ...state, history: state.history.map(withFact) };
}

const counter = c.integer(0);
const nodeId = c.integer(1);
const drain = c.optional(c.object<DrainOptions>({ timeoutMs: c.nullable(c.integer(0)), force: c.boolean }));
export const checkToken = c.object<Token>({ term: counter, index: counter });
const token = checkToken;
const lsn: c.Check<string> = (value, path) => {
  try {
    parseLsn(c.text(value, path));
  } catch {
    throw new c.Mismatch(path, 'a WAL position such as "0/3000148"');
  }
  return value as string;
};
const loss = c.object<Loss>({
  bytes: c.nullable(counter),
  transactions: c.nullable(counter),
  exact: c.boolean,
});
const fact = c.optional(
  c.tagged<HistoryFact>("kind", {
    drainTimeout: c.object({ kind: c.oneOf("drainTimeout") }),
    canceledByOperator: c.object({ kind: c.oneOf("canceledByOperator") }),
    plannedSwap: c.object({ kind: c.oneOf("plannedSwap") }),
    upstreamLoss: c.object({ kind: c.oneOf("upstreamLoss") }),
    canceledRestart: c.object({ kind: c.oneOf("canceledRestart"), node: c.name }),
    keptWal: c.object({ kind: c.oneOf("keptWal"), node: c.name, fromLsn: lsn }),
    archiveGap: c.object<Extract<HistoryFact, { kind: "archiveGap" }>>({
      kind: c.oneOf("archiveGap"),
      problem: c.text,
      damagedAfter: c.optional(lsn),
    }),
  }),
);
const followed = c.optional(c.object<UpstreamIdentity>({ clusterId: c.name, generation: c.optional(c.integer(1)) }));
export const checkFailover = c.object<UpstreamFailover>({ timeline: c.integer(1), lsn, to: c.integer(1) });

export const checkUpstream = c.object<Upstream>({
  dsn: c.nullable(c.text),
  slot: c.name,
  restoreCommand: c.nullable(c.text),
});
export const checkHandedOver = c.object<HandedOver>({
  to: c.name,
  slot: c.name,
  token,
  timeline: c.integer(1),
  lsn,
  successorToken: c.optional(token),
});
const syncSet = c.object<SyncSet>({ members: c.list(nodeId), acks: counter });
const maintenance = c.object<Maintenance>({ sinceMs: c.millis });
const memberFields = {
  name: c.name,
  incarnation: c.name,
  address: c.name,
  dsn: c.text,
  httpAddress: c.nullable(c.text),
  kind: c.oneOf("data", "witness"),
  tags: checkTags,
  maintenance: c.optional(maintenance),
};
export const checkNewMember = c.object<Omit<Member, "id">>(memberFields);
const member = c.object<Member>({ id: nodeId, ...memberFields });
const reason: c.Check<FailoverReason> = c.oneOf(
  "bootstrap",
  "lease-expired",
  "released",
  "switchover",
  "operator",
  "open-timeout",
  "not-renewed",
);
const mode: c.Check<Durability["mode"]> = c.oneOf("async", "quorum");

/** Checks one kind of command; `atMs` and `by` are common to all. */
function kind<K extends Command["type"]>(
  type: K,
  fields: Omit<c.Shape<CommandOf<K>>, "type" | "atMs" | "by">,
): c.Check<Command> {
  const shape = { atMs: c.millis, by: c.text, type: c.oneOf(type), ...fields };
  return c.object<CommandOf<K>>(shape as unknown as c.Shape<CommandOf<K>>) as c.Check<Command>;
}

const commands: { readonly [K in CoreEntry["type"]]: c.Check<Command> } = {
  bootstrap: kind("bootstrap", {
    clusterId: c.name,
    systemIdentifier: c.name,
    serverMajor: c.integer(1),
    leaseMs: c.integer(1),
    member: checkNewMember,
    limitsLagByTime: c.optional(c.boolean),
    upstream: c.optional(checkUpstream),
    protocol: c.optional(c.integer(6)),
  }),
  raiseProtocol: kind("raiseProtocol", { protocol: c.integer(6), members: c.list(nodeId) }),
  addMember: kind("addMember", {
    systemIdentifier: c.nullable(c.text),
    serverMajor: c.optional(c.nullable(c.integer(1))),
    member: checkNewMember,
  }),
  updateMember: kind("updateMember", { member }),
  removeMember: kind("removeMember", { id: nodeId, keepsCredentials: c.optional(c.boolean) }),
  createJoinToken: kind("createJoinToken", {
    hash: c.name,
    expiresMs: c.millis,
    uses: c.integer(1),
    seal: c.optional(c.name),
  }),
  claimJoinToken: kind("claimJoinToken", { hash: c.name, machine: c.name, node: c.name }),
  revokeJoinToken: kind("revokeJoinToken", { hash: c.name }),
  begin: kind("begin", {
    from: c.nullable(token),
    reason,
    target: c.nullable(nodeId),
    waitLsn: c.nullable(lsn),
    allowDataLoss: c.boolean,
    text: c.text,
  }),
  promote: kind("promote", {
    token,
    node: nodeId,
    parent: c.nullable(token),
    lsn,
    adopted: c.optional(c.boolean),
    loss: c.optional(loss),
    set: c.optional(syncSet),
    interim: c.optional(c.boolean),
    text: c.text,
  }),
  grant: kind("grant", { token }),
  marked: kind("marked", { token, timeline: c.integer(1), forkLsn: lsn }),
  opened: kind("opened", { token, timeline: c.integer(1), forkLsn: lsn, sawParent: c.optional(c.boolean) }),
  release: kind("release", { token, shutdownLsn: c.nullable(lsn), text: c.text }),
  loss: kind("loss", {
    token,
    lost: token,
    node: nodeId,
    fromLsn: lsn,
    endLsn: lsn,
    transactions: c.nullable(counter),
  }),
  handover: kind("handover", {
    from: token,
    target: c.nullable(nodeId),
    why: c.optional(c.text),
    drain,
    step: c.optional(checkStepId),
  }),
  demoteCluster: kind("demoteCluster", {
    from: token,
    upstream: checkUpstream,
    successor: c.name,
    successorToken: c.optional(token),
    drain,
  }),
  setUpstream: kind("setUpstream", {
    from: token,
    upstream: checkUpstream,
    discardsHistory: c.boolean,
    began: c.optional(token),
    text: c.text,
  }),
  upstreamTimeline: kind("upstreamTimeline", {
    since: token,
    timeline: c.integer(1),
    followed,
    acceptedUnder: c.optional(token),
    failover: c.optional(checkFailover),
  }),
  standbyLeader: kind("standbyLeader", { from: token, node: nodeId, text: c.text }),
  promoteCluster: kind("promoteCluster", {
    from: token,
    node: nodeId,
    marker: c.nullable(token),
    timeline: c.integer(1),
    lsn,
    planned: c.boolean,
    text: c.text,
    fact,
  }),
  cancelHandover: kind("cancelHandover", { from: token, text: c.text, fact }),
  schedule: kind("schedule", { from: token, target: c.nullable(nodeId), dueMs: c.millis, due: c.text, drain }),
  unschedule: kind("unschedule", {}),
  permitRestart: kind("permitRestart", { token, shutdownLsn: lsn }),
  claimRestart: kind("claimRestart", { token, shutdownLsn: lsn, claim: c.name }),
  notice: kind("notice", { text: c.text, fact }),
  recordSlots: kind("recordSlots", { token, record: checkSlotRecord, text: c.text }),
  recordArchive: kind("recordArchive", { token, record: c.nullable(checkArchiveRecord) }),
  startScheduled: kind("startScheduled", { from: token, missed: c.boolean }),
  pause: kind("pause", { paused: c.boolean }),
  maintenance: kind("maintenance", { id: nodeId, on: c.boolean }),
  configure: kind("configure", { base: counter, document: checkDocument, summary: c.text }),
  settings: kind("settings", { leaseMs: c.integer(1) }),
  settleLease: kind("settleLease", { token, setAt: counter }),
  amendRecruit: kind("amendRecruit", { token, target: c.nullable(nodeId), allowDataLoss: c.boolean, text: c.text }),
  durabilityMode: kind("durabilityMode", { mode }),
  beginSetChange: kind("beginSetChange", {
    token,
    version: counter,
    members: c.list(nodeId),
    acks: counter,
    despiteTags: c.optional(c.boolean),
    text: c.text,
  }),
  settleSetChange: kind("settleSetChange", { token, version: counter, lsn }),
  stopCluster: kind("stopCluster", {
    step: checkStepId,
    drain: c.optional(checkDrain),
    awaitsReplay: c.boolean,
    isForced: c.boolean,
  }),
  leaseEnded: kind("leaseEnded", { operation: c.integer(1) }),
  commitGeneration: kind("commitGeneration", {
    step: checkStepId,
    opener: nodeId,
    holders: c.list(nodeId),
    systemIdentifier: c.name,
    serverMajor: c.integer(1),
    timeline: c.integer(1),
    forkLsn: lsn,
    endLsn: lsn,
    keptSlots: c.list(c.name),
    text: c.text,
  }),
  startOperation: kind("startOperation", { id: c.integer(1), plan: checkPlan, requestedBy: c.text }),
  cancelOperation: kind("cancelOperation", { id: c.integer(1), requestedBy: c.text }),
  beginStep: kind("beginStep", { step: checkStepId, baseline: checkBaseline }),
  completeStep: kind("completeStep", { step: checkStepId, report: checkStepReport }),
  abortOperation: kind("abortOperation", { step: checkStepId, failure: c.nullable(checkFailure) }),
};

export const coreEntryTypes = Object.keys(commands);

export const checkCommand: c.Check<Command> = c.lazy(
  stateFeatures.derive(() => {
    const added = Object.entries(featureEntries()).map(([type, { fields }]) => [
      type,
      kind(type as Command["type"], fields),
    ]);
    return c.tagged<Command>("type", { ...commands, ...Object.fromEntries(added) });
  }),
);

type PhaseOf<K extends Phase["kind"]> = Extract<Phase, { kind: K }>;
const phases: { readonly [K in Phase["kind"]]: c.Check<Phase> } = {
  empty: c.object<PhaseOf<"empty">>({ kind: c.oneOf("empty") }),
  steady: c.object<PhaseOf<"steady">>({ kind: c.oneOf("steady") }),
  recruit: c.object<PhaseOf<"recruit">>({
    kind: c.oneOf("recruit"),
    from: c.nullable(token),
    reason,
    target: c.nullable(nodeId),
    waitLsn: c.nullable(lsn),
    allowDataLoss: c.boolean,
  }),
  promoted: c.object<PhaseOf<"promoted">>({ kind: c.oneOf("promoted"), holder: nodeId }),
  granted: c.object<PhaseOf<"granted">>({ kind: c.oneOf("granted"), holder: nodeId }),
};

const durability = c.object<Durability>({
  mode,
  isChosen: c.optional(c.boolean),
  version: counter,
  members: c.list(nodeId),
  acks: counter,
  target: c.nullable(syncSet),
  inForce: c.nullable(c.object<NonNullable<Durability["inForce"]>>({ token, lsn })),
});

const joinToken = c.object<JoinToken>({
  hash: c.name,
  expiresMs: c.millis,
  uses: c.integer(1),
  seal: c.optional(c.name),
  revoked: c.boolean,
  claims: c.list(c.object<JoinToken["claims"][number]>({ machine: c.name, node: c.name })),
});

const coreFields: c.Shape<CoreState> = {
  format: c.oneOf(1),
  protocol: c.optional(c.integer(2)),
  clusterId: c.text,
  systemIdentifier: c.text,
  serverMajor: counter,
  generation: c.optional(
    c.object<Generation>({
      number: c.integer(2),
      token,
      operation: c.integer(1),
      holders: c.list(nodeId),
      endLsn: lsn,
    }),
  ),
  stop: c.optional(
    c.object<ClusterStop>({
      operation: c.integer(1),
      drain: c.optional(checkDrain),
      awaitsReplay: c.boolean,
      isForced: c.boolean,
      hasLeaseEnded: c.boolean,
    }),
  ),
  leaseMs: counter,
  leaseSetAt: c.orElse(counter, 0),
  leaseCeilingMs: counter,
  nextNodeId: nodeId,
  members: c.list(member),
  phase: c.tagged<Phase>("kind", phases),
  current: c.nullable(token),
  promotions: c.list(
    c.object<Promotion>({
      token,
      parent: c.nullable(token),
      holder: nodeId,
      timeline: c.nullable(c.integer(1)),
      forkLsn: c.nullable(lsn),
      interim: c.optional(c.boolean),
      sawParent: c.optional(c.boolean),
      hasOpened: c.optional(c.boolean),
      adoptedAt: c.optional(lsn),
      loss: c.optional(loss),
      promised: c.optional(c.boolean),
    }),
  ),
  lastGranted: c.nullable(c.object<NonNullable<ControlState["lastGranted"]>>({ token, holder: nodeId })),
  released: c.nullable(c.object<NonNullable<ControlState["released"]>>({ token, shutdownLsn: c.nullable(lsn) })),
  handover: c.nullable(
    c.object<NonNullable<ControlState["handover"]>>({
      from: token,
      target: c.nullable(nodeId),
      atIndex: counter,
      drain,
      demotion: c.optional(
        c.object<Demotion>({ upstream: checkUpstream, successor: c.name, successorToken: c.optional(token) }),
      ),
      step: c.optional(checkStepId),
    }),
  ),
  standby: c.optional(
    c.object<StandbyCluster>({
      upstream: checkUpstream,
      since: token,
      began: c.optional(token),
      leader: c.nullable(nodeId),
      timeline: c.optional(c.integer(1)),
      followed,
      consent: c.optional(c.object({ token, timeline: c.integer(1) })),
      failovers: c.optional(c.list(checkFailover)),
      handedOver: c.optional(checkHandedOver),
    }),
  ),
  origin: c.optional(
    c.object<Origin>({ token, from: c.optional(token), timeline: c.integer(1), lsn, planned: c.boolean }),
  ),
  termOffset: c.optional(counter),
  limitsLagByTime: c.optional(c.boolean),
  paused: c.boolean,
  scheduled: c.optional(
    c.object<Scheduled>({ from: token, target: c.nullable(nodeId), dueMs: c.millis, due: c.text, drain }),
  ),
  restartPermit: c.optional(c.object<RestartPermit>({ token, shutdownLsn: lsn, claim: c.nullable(c.name) })),
  durability: c.orElse(durability, noDurability),
  leaving: c.orElse(c.list(nodeId), []),
  superseded: c.orElse(c.list(c.name), []),
  config: c.optional(checkClusterConfig),
  joinTokens: c.optional(c.list(joinToken)),
  slots: c.optional(checkSlotRecord),
  archive: c.optional(checkArchiveRecord),
  operations: c.optional(c.list(checkOperation)),
  history: c.list(
    c.object<HistoryEntry>({
      index: counter,
      atMs: c.millis,
      kind: c.text,
      token: c.nullable(token),
      node: c.nullable(c.text),
      text: c.text,
      loss: c.optional(loss),
      fact,
    }),
  ),
};

const checkState = c.lazy(
  stateFeatures.derive(() => {
    const addedAfter = (name: string) =>
      stateFeatures.parts.flatMap(({ field }) =>
        field?.after === name ? [[field.name, c.optional(field.check)]] : [],
      );
    const fields = Object.entries(coreFields).flatMap((field) => [field, ...addedAfter(field[0])]);
    return c.object<ControlState>(Object.fromEntries(fields));
  }),
);

function checked<T>(check: c.Check<T>, value: unknown, code: "bad-command" | "bad-state"): T {
  try {
    return check(value, "");
  } catch (error) {
    if (!(error instanceof c.Mismatch)) throw error;
    throw new ControlError(code, `${code === "bad-command" ? "command" : "cluster state"}: ${error.message}`);
  }
}

function toBytes(value: unknown): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(value));
}

const utf8 = new TextDecoder("utf-8", { fatal: true });

function fromBytes(data: Uint8Array, code: "bad-command" | "bad-state"): unknown {
  try {
    return JSON.parse(utf8.decode(data));
  } catch (error) {
    const why = describeError(error);
    throw new ControlError(code, `${data.length} bytes are not JSON: ${why}`);
  }
}
