/** The primary that the local server is pointed at, and whether what it needs comes from there. */

import { compareLsn, memberById, promotionOf, tokensEqual } from "../../control/index.js";
import { type Fork, forksTo } from "../../control/lineage.js";
import type { Lsn, Token } from "../../control/types.js";
import { parseConninfo } from "../../postgres/client/conninfo.js";
import { ServerError } from "../../postgres/errors.js";
import { receiverConninfo } from "../../postgres/replication/follow.js";
import { memberName, memberSlotName } from "../../postgres/replication/slots.js";
import type { LocalServer } from "../../postgres/types.js";
import type { NodeContext } from "../context.js";
import type { Network } from "../environment.js";
import type { GossipTable } from "../peers/gossip.js";
import type { Hooks } from "../server/hooks.js";
import type { ServerMonitor } from "../server/monitor.js";
import { Cascade } from "./cascade.js";
import type { NodeRecord } from "./node-record.js";

export interface UpstreamOptions extends NodeContext {
  readonly server: Pick<LocalServer, "follow" | "followUnasked">;
  readonly hooks: Pick<Hooks, "roleChanged">;
  readonly network: Pick<Network, "addressesOf">;
  readonly peerStatus: Pick<GossipTable, "oldestLsn">;
}

/** How long a standby may fail to stream before the primary's lack of WAL is taken for the cause. */
const patienceMs = 5000;
/** The same while a restore_command runs: one that is slow still brings less than a new copy would. */
const archivePatienceMs = 60_000;

/** What the server was told by this agent. */
interface Target {
  readonly token: Token;
  readonly dsn: string;
  readonly addresses: readonly string[] | null;
  /** With its archive: see `#mayReadArchive`. */
  readonly archive: boolean;
  readonly conninfo: string;
  readonly slotName: string;
  /** The server was seen to have these settings: a reload takes a moment. */
  readonly isInForce: boolean;
}

export class Upstream {
  readonly #options: UpstreamOptions;
  readonly #record: NodeRecord;
  readonly #watch: ServerMonitor;
  readonly #cascade: Cascade;
  #target: Target | null = null;
  #lacksWalSinceMs: number | null = null;

  constructor(options: UpstreamOptions, { record, watch }: { record: NodeRecord; watch: ServerMonitor }) {
    this.#options = options;
    this.#record = record;
    this.#watch = watch;
    this.#cascade = new Cascade(options, watch);
  }

  /** Whose primary the server follows. A conninfo that is set was set in this life of the server: every start clears it. */
  get token(): Token | null {
    const seen = this.#watch.last;
    const { pointedAt } = this.#record;
    if (!seen?.primaryConninfo || pointedAt === null) return null;
    if (tokensEqual(this.#target?.token ?? null, pointedAt)) return pointedAt;
    // The record is written first, so after a failed reload or an agent crash the server still uses an older primary's slot.
    const { selfId, state } = this.#options;
    const used = state().promotions.findLast(({ token }) => memberSlotName(selfId, token) === seen.primarySlotName);
    return used?.token ?? pointedAt;
  }

  /** The name of the node that this agent has pointed the server at. */
  get name(): string | undefined {
    return this.#options.state().members.find(({ dsn }) => dsn === this.#target?.dsn)?.name;
  }

  /** Not pointed there by pg_replica. */
  get isUnknown(): boolean {
    return Boolean(this.#watch.last?.primaryConninfo) && this.#record.pointedAt === null;
  }

  /** The primary has only newer WAL, and waiting longer does not help, since nothing comes from an archive either. */
  lacksWal(): boolean {
    if (!this.#isBehind()) {
      this.#lacksWalSinceMs = null;
      return false;
    }
    this.#lacksWalSinceMs ??= this.#options.clock.now();
    return (
      this.#options.clock.now() - this.#lacksWalSinceMs > patienceMs &&
      this.#watch.standsStillForMs > this.#patienceMs()
    );
  }

  /** Without end while replay has WAL, and is held up by a reader, a pause, a delay or a single long record. */
  #patienceMs(): number {
    const seen = this.#watch.last;
    // Only after the archive has brought nothing does PostgreSQL ask the primary, and rest.
    if (seen?.replayDone || seen?.receiver) return patienceMs;
    return seen?.waitsForArchive ? archivePatienceMs : Number.POSITIVE_INFINITY;
  }

  /**
   * The primary stays, and is reached in another way now (its address was changed, or the role to come as), or somebody has
   * changed the settings that lead to it.
   */
  async keep(): Promise<void> {
    const state = this.#options.state();
    const token = this.token;
    if (token === null || state.phase.kind !== "steady" || !tokensEqual(state.current, token)) return;
    const source = this.#cascade.choose(this.#target?.dsn) ?? memberById(state, promotionOf(state, token)?.holder ?? 0);
    if (source === undefined) return;
    const target = this.#target;
    const isArchiveOutOfPlace = target !== null && this.#isArchiveOutOfPlace(target);
    const hasMoved = isArchiveOutOfPlace || (await this.#isElsewhere(target, source.dsn));
    if (!hasMoved && (target === null || !this.#isChanged(target))) return;
    if (!hasMoved) {
      this.#options.log.warning(
        `primary_conninfo or primary_slot_name was changed outside pg_replica; restoring them to follow ${source.name}`,
      );
    }
    await this.pointAt(token, source.dsn);
  }

  /** Records the new upstream durably before any of its WAL can arrive. */
  async follow(token: Token, dsn: string): Promise<void> {
    const { pointedAt } = this.#record;
    if (tokensEqual(pointedAt, token)) return this.pointAt(token, dsn);
    const receivedLsn = this.token === null ? undefined : this.#watch.last?.receiveLsn;
    await this.#record.savePointedAt(token);
    try {
      await this.pointAt(token, dsn, receivedLsn);
    } catch (error) {
      const isAsBefore = error instanceof ServerError && error.code === "NOT_POINTED";
      if (isAsBefore && pointedAt !== null) await this.#record.savePointedAt(pointedAt);
      throw error;
    }
    this.#options.hooks.roleChanged("standby", token);
  }

  /** @param receivedLsn `FollowTarget.receivedLsn` */
  async pointAt(token: Token, dsn: string, receivedLsn?: Lsn | null): Promise<void> {
    const { selfId, server, state } = this.#options;
    const addresses = await this.#addressesOf(dsn);
    // One of the others may be the primary when no name is resolved any more.
    void Promise.allSettled(state().members.map((member) => this.#addressesOf(member.dsn)));
    const slotName = memberSlotName(selfId, token);
    const archive = this.#mayReadArchive(token);
    const forks = this.#forksTo(token);
    const name = memberName(selfId);
    const target = { token, dsn, addresses: addresses ?? [], applicationName: name, slotName, archive, forks };
    if (this.#watch.last?.rejecting) await server.followUnasked(target);
    else await server.follow(receivedLsn === undefined ? target : { ...target, receivedLsn });
    this.#target = { token, dsn, addresses, archive, slotName, conninfo: receiverConninfo(target), isInForce: false };
  }

  /**
   * To be reached in another way than the server was told. What streams needs no name, and a name that is not resolved leads nowhere:
   * after a start of this agent alone the server may still have its address.
   */
  async #isElsewhere(target: Target | null, dsn: string): Promise<boolean> {
    if (this.#watch.isStreaming && target?.dsn === dsn) return false;
    const addresses = await this.#addressesOf(dsn);
    if (addresses === null) return false;
    return target?.dsn !== dsn || String(target.addresses?.toSorted()) !== String(addresses.toSorted());
  }

  /** None where there is no name to ask for, or several. */
  async #addressesOf(dsn: string): Promise<readonly string[] | null> {
    const parameters = parseConninfo(dsn);
    const host = parameters.get("host") ?? "";
    const isName = !parameters.has("hostaddr") && !/^$|[/,]/.test(host);
    return isName ? this.#options.network.addressesOf(host) : [];
  }

  #forksTo(token: Token): readonly Fork[] {
    const timeline = this.#watch.last?.timeline ?? null;
    // It would be asked for without end. Who follows without it is found to lack WAL.
    return timeline === null || this.#isTooOld() ? [] : forksTo(this.#options.state(), token, timeline);
  }

  /** In force where it should not be, since an operator may just have set one, or the other way round. */
  #isArchiveOutOfPlace(target: Target): boolean {
    const seen = this.#watch.last;
    if (seen?.reachable !== true) return false;
    const mayReadArchive = this.#mayReadArchive(target.token);
    return mayReadArchive !== target.archive || (seen.readsArchive && !mayReadArchive);
  }

  /** By somebody else, after the server was seen to have what it was told. */
  #isChanged(target: Target): boolean {
    const seen = this.#watch.last;
    if (seen?.reachable !== true) return false;
    const isOurs = seen.primaryConninfo === target.conninfo && seen.primarySlotName === target.slotName;
    if (isOurs) this.#target = { ...target, isInForce: true };
    return !isOurs && target.isInForce;
  }

  /** Not streaming from a primary that has only newer WAL. */
  #isBehind(): boolean {
    return this.token !== null && !this.#watch.isStreaming && this.#isTooOld();
  }

  /** The primary has no more of the WAL that comes next here. */
  #isTooOld(): boolean {
    const oldestLsn = this.#options.peerStatus.oldestLsn(this.#options.state().lastGranted?.holder);
    const replayLsn = this.#watch.last?.replayLsn;
    if (oldestLsn === null || !replayLsn) return false;
    return compareLsn(replayLsn, oldestLsn) < 0;
  }

  /**
   * Only when there is no other place to get its WAL from, and until it streams: what the old primary has archived may go on past
   * the new one's fork, and who waits for an archive can not be promoted (`postgres/archive-setting.ts`).
   */
  #mayReadArchive(token: Token): boolean {
    if (this.#isBehind()) return true;
    const target = this.#target;
    return target?.archive === true && tokensEqual(target.token, token) && !this.#watch.isStreaming;
  }
}
