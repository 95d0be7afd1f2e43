/**
 * Sets the synchronous standby list, verifies that it is in force, and checks the standbys' flush positions.
 *
 * The checkpointer and all walsenders must acknowledge the reload that sets the list and then a second reload. A
 * process acknowledges while reading the file, so only the second acknowledgement shows that it has applied the first.
 */

import { setTimeout as sleep } from "node:timers/promises";
import { formatInheritedList, parseInheritedList } from "../../control/durability/inherited-list.js";
import type { SyncList } from "../../control/state/durability.js";
import type { Lsn } from "../../control/values/lsn.js";
import { compareLsn } from "../../control/values/lsn.js";
import { CheckpointerWatch } from "../access/checkpointer.js";
import type { ServerAccess, SettingChanges, WalSender } from "../access/types.js";
import { generationSetting, type ServerContext } from "../config/configure.js";
import { Deadline } from "../deadline.js";
import { ServerError } from "../errors.js";
import { isSlotOf, memberName } from "./slots.js";

const pollMs = 2;
/**
 * Reload again after this long without an acknowledgement. A walsender that started after a reload has nothing new to
 * read, so it acknowledges only the next one.
 */
const timeoutMs = 100;

/** Formats a list for `synchronous_standby_names`. A list without members gives the empty string. */
export function formatSyncList({ members, acks }: SyncList): string {
  return acks === 0 ? "" : `ANY ${acks} (${members.map(memberName).join(", ")})`;
}

/** Parses a list set by pg_replica. Returns null if it is empty or was set by an operator. */
export function parseSyncList(text: string): SyncList | null {
  const [, acks, names] = /^ANY (\d+) \(([a-z0-9_, ]+)\)$/.exec(text) ?? [];
  if (acks === undefined || names === undefined) return null;
  const members = names.split(", ").map((name) => Number(/^pg_replica_(\d+)$/.exec(name)?.[1] ?? 0));
  return members.every((id) => Number.isSafeInteger(id) && id > 0) ? { members, acks: Number(acks) } : null;
}

export class SyncListSetter {
  readonly #context: ServerContext;
  readonly #checkpointer: CheckpointerWatch;
  /**
   * The reload that has yet to be acknowledged. It outlasts a call, because a checkpointer that is flushing files or is
   * behind schedule reads the configuration only once between two checkpoints.
   */
  #awaited: { readonly text: string; readonly generation: number; readonly isSecond: boolean } | null = null;

  constructor(context: ServerContext) {
    this.#context = context;
    this.#checkpointer = new CheckpointerWatch(context.access.sql);
  }

  /** `LocalServer.setSyncList` */
  async set(list: SyncList, deadlineMs: number, onProgress?: () => void): Promise<number | undefined> {
    const { access, configurator } = this.#context;
    const deadline = new Deadline(deadlineMs);
    const { requiredStandbys, synchronousStandbyNames, reloadGeneration } = (await access.status()).settings;
    const inherited = list.endsInherited ? null : parseInheritedList(synchronousStandbyNames);
    const text =
      inherited === null ? formatSyncList(list) : formatInheritedList(inherited, list.members.map(memberName));
    // The cluster promises nothing while non-members can confirm a commit.
    const acks = inherited === null ? list.acks : 0;
    const reload = async (changes: SettingChanges = {}) => {
      const generation = configurator.nextGeneration(reloadGeneration);
      await configurator.apply({ ...changes, ...generationSetting(generation) });
      return generation;
    };
    if (this.#awaited?.text !== text || synchronousStandbyNames !== text || requiredStandbys !== acks) {
      this.#awaited = null;
      // An empty list removes our value, so that one in postgresql.conf applies again.
      const names = { synchronous_standby_names: text === "" ? null : text };
      const required = { "pg_replica.required_standbys": String(acks) };
      // Order the two changes so that a reload between them never makes sessions require more standbys than are listed.
      const changes = acks < requiredStandbys ? { ...required, ...names } : { ...names, ...required };
      this.#awaited = { text, generation: await reload(changes), isSecond: false };
    }
    for (let retry = new Deadline(timeoutMs); ; await sleep(pollMs)) {
      if ((await access.syncListGeneration()) >= this.#awaited.generation) {
        if (this.#awaited.isSecond) break;
        this.#awaited = { text, generation: await reload(), isSecond: true };
        retry = new Deadline(timeoutMs);
      } else if (deadline.passed) {
        throw notAcknowledged((await access.status()).senders, deadline);
      } else if (retry.passed) {
        await reload();
        if (onProgress && (await this.#checkpointer.hasAdvanced())) onProgress();
        retry = new Deadline(2 * timeoutMs);
      }
    }
    this.#awaited = null;
    if (text !== "") await requireInForce(access, text, deadline);
    return inherited?.acks;
  }
}

function notAcknowledged(senders: readonly WalSender[], { totalMs }: Deadline): ServerError {
  const processes = ["checkpointer", ...senders.map(({ pid }) => `walsender ${pid}`)].join(", ");
  const message = `one of these processes did not read synchronous_standby_names within ${totalMs} ms: ${processes}`;
  return new ServerError("SYNC_LIST_NOT_PROVEN", message);
}

/** Waits until the server shows the list. It never will if a value on its command line overrides the files. */
async function requireInForce(access: ServerAccess, text: string, deadline: Deadline): Promise<void> {
  for (;;) {
    const names = (await access.status()).settings.synchronousStandbyNames;
    if (names === text) return;
    if (deadline.passed) {
      throw new ServerError(
        "SYNC_LIST_NOT_PROVEN",
        `synchronous_standby_names is "${names}" although "${text}" was set: remove it from the server's command line`,
      );
    }
    await sleep(pollMs);
  }
}

/**
 * True if at least `acks` members of the list have flushed `lsn`. A base backup does not count: it streams through its
 * member's slot, but not under a name in the list.
 */
export function isFlushedBy(senders: readonly WalSender[], { members, acks }: SyncList, lsn: Lsn): boolean {
  const flushed = senders.filter(
    (sender) => sender.isSynchronous && sender.flushLsn !== null && compareLsn(sender.flushLsn, lsn) >= 0,
  );
  return members.filter((id) => flushed.some(({ slotName }) => isSlotOf(id, slotName))).length >= acks;
}
