/** The slots and the archive in a node's view. */
import type { ArchiveRecord, SlotRecord } from "../state/retention.js";

export interface RetentionView {
  /** The slots that a change of primary keeps. `plugin` is null for a physical slot. */
  readonly slots: ReadonlyArray<{
    readonly name: string;
    readonly plugin: string | null;
    readonly restartLsn: string | null;
  }>;
  /** As in `SlotRecord`. */
  readonly nativeSlots: readonly string[];
  readonly lostSlots: readonly string[];
  /** All WAL before this position is archived. Null unless the primary has archive_mode = on. */
  readonly archivedLsn: string | null;
}

interface Records {
  readonly slots?: SlotRecord;
  readonly archive?: ArchiveRecord;
}

export function retentionView({ slots, archive }: Records): { readonly retention?: RetentionView } {
  if (slots === undefined && archive === undefined) return {};
  const carried = (slots?.slots ?? []).map(({ name, logical, restartLsn }) => ({
    name,
    plugin: logical?.plugin ?? null,
    restartLsn,
  }));
  return {
    retention: {
      slots: carried,
      nativeSlots: slots?.native ?? [],
      lostSlots: slots?.lost ?? [],
      archivedLsn: archive?.fromLsn ?? null,
    },
  };
}
