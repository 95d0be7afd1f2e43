/**
 * Watches the volumes that hold the local server's data. A node that lacks one publishes the tags nofailover and
 * noloadbalance in its member record. Every release then keeps it from being promoted, while its WAL position still counts.
 */

import { describeError } from "../../control/errors.js";
import type { Gossip } from "../../control/peers/gossip.js";
import {
  completeMembers,
  disqualifying,
  endangeredBy,
  isLossAccepted,
  type VolumesInput,
} from "../../control/server/volumes/cluster.js";
import {
  isLost,
  isTablespace,
  judgeVolumes,
  type VolumeObservation,
  type VolumeRecord,
} from "../../control/server/volumes/condition.js";
import {
  describeLoss,
  lossFinding,
  spaceFindings,
  unresponsiveFinding,
  volumeName,
} from "../../control/server/volumes/findings.js";
import { currentHolder, isElectable, memberById } from "../../control/state/queries.js";
import type { Finding } from "../../control/values/findings.js";
import type { Token } from "../../control/values/token.js";
import { tokensEqual } from "../../control/values/token.js";
import type { NodeId } from "../../raft/types.js";
import type { NodeContext } from "../context.js";
import type { VolumeProbes } from "../environment.js";
import { sleep, withTimeout } from "../runtime/clock.js";
import { Problems } from "../runtime/logger.js";
import { modeOf } from "../runtime/mode.js";
import { singleFlight } from "../runtime/single-flight.js";

export interface VolumeMonitorOptions extends NodeContext {
  /** Absent on a witness. */
  readonly volumeProbes: VolumeProbes | undefined;
  readonly loop: { readonly activeMs: number };
  readonly serverStatus: { readonly observation: { readonly inRecovery: boolean | null } | null };
  readonly periodic: { wake(): void };
  /** Called at each tick while a volume is missing, which changes the tags in this member's record. */
  readonly onIncomplete: () => void;
}

/** CREATE and DROP TABLESPACE change the directory and its link one after the other. */
const confirmMs = 250;
/** If shared storage has failed, this is long enough to hear that the other nodes lack the volume too. */
const settleMs = 2000;
/** A hung volume must not keep the agent from voting. */
const firstPollMs = 2000;

export class VolumeMonitor {
  readonly #options: VolumeMonitorOptions;
  readonly #problems: Problems;
  #records: readonly VolumeRecord[] = [];
  #observations: readonly VolumeObservation[] = [];
  #saved = "[]";
  #hasChecked = false;
  #lookingSinceMs: number | null = null;
  #refusingSinceMs: number | null = null;
  /** The election in which an operator accepted the loss of this node's missing data. */
  #acceptedUnder: Token | null = null;
  #logged: ReadonlySet<string> = new Set();

  constructor(options: VolumeMonitorOptions) {
    this.#options = options;
    this.#problems = new Problems(options.log, options.clock.now);
  }

  /** Call before the agent takes part in an election. Without a server, it only reads the last records. */
  async load(): Promise<void> {
    const { volumeProbes: probes, clock, config, log } = this.#options;
    if (probes === undefined) return;
    this.#records = await probes.readRecords().catch((error: unknown) => {
      log.warning(`cannot tell whether a tablespace was missing earlier: ${describeError(error)}`);
      return [];
    });
    this.#saved = JSON.stringify(this.#records);
    if (!modeOf(config()).votesOnly) await withTimeout(clock, firstPollMs, this.#poll());
  }

  /** Call every second while the server runs. */
  tick(): void {
    const { clock, state, onIncomplete } = this.#options;
    void this.#poll();
    const isIncomplete = this.isIncomplete;
    if (isIncomplete && isLossAccepted(this.#input(), clock.now())) this.#acceptedUnder = state().current;
    this.#refusingSinceMs = this.whyNotPromotable() === null ? null : (this.#refusingSinceMs ?? clock.now());
    if (isIncomplete) onIncomplete();
    this.#logChanges();
  }

  /** Keeps only what `load` would read. No check runs again, so a lost WAL volume would block a rejoin even after its return. */
  serverDetached(): void {
    this.#records = this.#records.filter(({ id }) => isTablespace(id));
    this.#observations = [];
  }

  get records(): readonly VolumeRecord[] {
    return this.#records;
  }

  /** True if this node lacks data that another node may have. */
  get isIncomplete(): boolean {
    return disqualifying(this.#input()).length > 0;
  }

  whyNotPromotable(): string | null {
    const [lost] = disqualifying(this.#input());
    if (lost === undefined) return null;
    const { current, phase } = this.#options.state();
    const isAccepted = this.#acceptedUnder !== null && tokensEqual(this.#acceptedUnder, current);
    return isAccepted && phase.kind !== "steady" ? null : describeLoss(lost);
  }

  /** True if the member record must carry the tags. A restarted agent keeps those that its predecessor published. */
  get needsTags(): boolean {
    const { state, selfId } = this.#options;
    return this.whyNotPromotable() !== null && (this.#hasSettled || !isElectable(memberById(state(), selfId)));
  }

  /** Why this primary should switch over, and the members that could take its place; null if it is complete. */
  reasonToLeave(): { readonly why: string; readonly successors: readonly NodeId[] } | null {
    const why = this.#hasSettled ? this.whyNotPromotable() : null;
    return why === null ? null : { why, successors: completeMembers(this.#input()) };
  }

  /** Why this standby must be cloned again, or null. It waits until its own volumes are back and the primary has them. */
  whyReclone(): string | null {
    const stale = this.#records.find(({ id, condition }) => condition === "stale" && isTablespace(id));
    return stale === undefined || this.whyNoRejoin() !== null ? null : describeLoss(stale);
  }

  /** Why an automatic rewind or re-clone must wait, or null. */
  whyNoRejoin(): string | null {
    const { state, selfName } = this.#options;
    const input = this.#input();
    const source = state().standby?.leader ?? currentHolder(state()) ?? 0;
    const override = `To continue regardless, run "pg_replica reinit ${selfName}"`;
    // Even if the source lacks it too: a rewind would skip its files, and it would later count as intact.
    const absent = this.#records.find((record) => isLost(record) && record.condition !== "stale");
    if (absent !== undefined) return `${describeLoss(absent)}, and a re-clone would fill its mount point. ${override}`;
    const holdsTablespace = this.#records.some(({ id, holdsData }) => isTablespace(id) && holdsData);
    if (holdsTablespace && !input.gossip.has(source)) return `that node has not reported its volumes yet. ${override}`;
    const endangered = source === input.selfId ? undefined : endangeredBy(input, source);
    if (endangered === undefined) return null;
    return `that node lacks ${volumeName(endangered)}, and this one may have the last copy. ${override}`;
  }

  gossip(): Pick<Gossip, "missingVolumes"> {
    const missing = this.#records.filter(({ condition }) => condition !== "present");
    return missing.length === 0 ? {} : { missingVolumes: missing.map(({ id }) => id) };
  }

  get findings(): Finding[] {
    const { selfName, loop, config } = this.#options;
    const lost = disqualifying(this.#input());
    const timeoutMs = config().unresponsiveTimeoutMs;
    const isHung = this.#lookingSinceMs !== null && loop.activeMs - this.#lookingSinceMs > Math.max(timeoutMs, 5000);
    return [
      ...this.#records
        .filter(({ condition }) => condition !== "present")
        .map((record) => lossFinding(record, selfName, lost.includes(record))),
      ...(isHung ? [unresponsiveFinding()] : []),
      ...spaceFindings(this.#observations),
    ];
  }

  get #hasSettled(): boolean {
    return this.#refusingSinceMs !== null && this.#options.clock.now() - this.#refusingSinceMs >= settleMs;
  }

  #input(): VolumesInput {
    const { state, selfId, gossip } = this.#options;
    return { state: state(), selfId, gossip, records: this.#records };
  }

  async #poll(): Promise<void> {
    const { volumeProbes: probes, clock, loop } = this.#options;
    if (probes === undefined || this.#lookingSinceMs !== null) return;
    this.#lookingSinceMs = loop.activeMs;
    try {
      let records = await this.#judge(probes);
      const wasPresent = (id: string) =>
        (this.#records.find((record) => record.id === id)?.condition ?? "present") === "present";
      if (records.some(({ id, condition }) => condition !== "present" && wasPresent(id))) {
        await sleep(clock, confirmMs);
        records = await this.#judge(probes);
      }
      if (!hasSameVolumes(this.#records, records)) this.#options.periodic.wake();
      this.#records = records;
      this.#hasChecked = true;
      this.#save();
    } catch (error) {
      this.#problems.warn(`could not check the volumes: ${describeError(error)}`);
    } finally {
      this.#lookingSinceMs = null;
    }
  }

  async #judge(probes: VolumeProbes): Promise<VolumeRecord[]> {
    const { fixed, tablespaces } = await probes.observe();
    const stoppedUntilMs = this.#hasChecked ? null : await probes.serverStartMs();
    const isReplaying = this.#options.serverStatus.observation?.inRecovery !== false;
    this.#observations = [...fixed, ...(tablespaces ?? [])];
    const unobserved = tablespaces === null ? this.#records.filter(({ id }) => isTablespace(id)) : [];
    return [...judgeVolumes(this.#records, this.#observations, { isReplaying, stoppedUntilMs }), ...unobserved];
  }

  /** A failed write is repeated after the next poll. */
  readonly #save = singleFlight(async () => {
    const records = this.#records.filter(({ id }) => isTablespace(id));
    const text = JSON.stringify(records);
    if (text === this.#saved) return;
    try {
      await this.#options.volumeProbes?.writeRecords(records);
      this.#saved = text;
    } catch (error) {
      this.#problems.warn(`could not record the condition of the tablespaces: ${describeError(error)}`);
    }
  });

  #logChanges(): void {
    const lines = new Set(this.findings.map(({ problem, fix }) => `${problem}. ${fix}`));
    for (const line of lines) if (!this.#logged.has(line)) this.#options.log.warning(line);
    this.#logged = lines;
  }
}

/** Compares what `NodeSaver` saves. */
function hasSameVolumes(before: readonly VolumeRecord[], now: readonly VolumeRecord[]): boolean {
  return (
    before.length === now.length &&
    before.every((old, at) => old.path === now[at]!.path && isLost(old) === isLost(now[at]!))
  );
}
