/** Reports the WAL that this server has refused to send, and records the gap that it leaves in the archive. */

import { describeError } from "../../control/errors.js";
import { type BlockedStream, damagedWalFindings, whyDiskHasFailed } from "../../control/server/damaged-wal.js";
import { describeUnsentWal } from "../../control/state/history-texts.js";
import type { Finding } from "../../control/values/findings.js";
import { type Lsn, parseLsn } from "../../control/values/lsn.js";
import { isSlotOf } from "../../postgres/replication/slots.js";
import type { NodeContext } from "../context.js";
import { recordArchiveGap } from "./history-notes.js";
import type { ServerStatus } from "./status.js";

export interface DamagedWalMonitorOptions
  extends Pick<NodeContext, "selfId" | "selfName" | "state" | "log" | "submit"> {
  readonly serverStatus: Pick<ServerStatus, "observation">;
}

export class DamagedWalMonitor {
  readonly #options: DamagedWalMonitorOptions;
  /** Each position at which this primary has found damage. A re-clone ends the report, but the archive still gets the segment. */
  readonly #gaps = new Map<Lsn, "unrecorded" | "recorded">();

  constructor(options: DamagedWalMonitorOptions) {
    this.#options = options;
  }

  get findings(): Finding[] {
    return damagedWalFindings(this.#options.state(), this.#streams, this.#isPrimary);
  }

  whyDiskHasFailed(): string | null {
    return this.#isPrimary ? whyDiskHasFailed(this.#options.state(), this.#options.selfId, this.#streams) : null;
  }

  /** Call every second. Waits until the segment is complete, because after a failover the successor archives its own copy. */
  recordGap(segmentBytes: number): void {
    const { serverStatus, log } = this.#options;
    const flushLsn = serverStatus.observation?.flushLsn;
    if (!this.#isPrimary || !flushLsn) return;
    for (const { lsn } of this.#streams) this.#gaps.getOrInsert(lsn, "unrecorded");
    const segmentOf = (lsn: Lsn) => parseLsn(lsn) / BigInt(segmentBytes);
    for (const [lsn, stage] of this.#gaps) {
      if (stage === "recorded" || segmentOf(lsn) === segmentOf(flushLsn)) continue;
      this.#gaps.set(lsn, "recorded");
      recordArchiveGap(this.#options, describeUnsentWal(lsn), lsn).then(
        ({ ok }) => ok || this.#gaps.set(lsn, "unrecorded"),
        (error: unknown) => log.warning(`could not record the damaged WAL: ${describeError(error)}`),
      );
    }
  }

  get #isPrimary(): boolean {
    return this.#options.serverStatus.observation?.inRecovery === false;
  }

  get #streams(): BlockedStream[] {
    const { serverStatus, state } = this.#options;
    return (serverStatus.observation?.damagedWal ?? []).map((damage) => ({
      ...damage,
      member: state().members.find(({ id }) => isSlotOf(id, damage.slotName))?.id ?? null,
    }));
  }
}
