/** What the parts of a major upgrade tell each other. The agent may import this file, because it has no code. */
import type { Lsn } from "../../../control/values/lsn.js";
import type { LocalSocket } from "../../../postgres/access/local-superuser.js";

export interface NodeFiles {
  readonly pgdata: string;
  /** The binaries of the version that the data has. */
  readonly bindir: string;
  readonly configFile: string;
}

/** A node whose server is running. */
export interface LiveNode extends NodeFiles, LocalSocket {}

export interface Target {
  readonly major: number;
  /** The first place in which to look for its binaries. */
  readonly bindir?: string | undefined;
}

export interface Problem {
  readonly problem: string;
  readonly fix: string;
}

export interface LostSlot {
  readonly name: string;
  readonly reason: string;
}

export interface CheckRequest {
  readonly node: LiveNode;
  readonly target: Target;
  readonly isPrimary: boolean;
  readonly rehearses: boolean;
  /** The release of pg_replica that is running. */
  readonly release: string;
}

/** What a node has that an upgrade may take from it. */
export type Holdings = {
  readonly slots: readonly string[];
  readonly hasChecksums: boolean;
  readonly hasCommitTimestamps: boolean;
};

export interface NodeCheck {
  /** The new server's version and directory; null if it was not found. */
  readonly binaries: { readonly version: string; readonly bindir: string } | null;
  readonly problems: readonly Problem[];
  readonly warnings: readonly Problem[];
  /** Empty on a standby. */
  readonly lostSlots: readonly LostSlot[];
  /** How many indexes may give wrong results on the new version. The warnings name them. Absent on a standby. */
  readonly staleIndexes?: number | undefined;
  /** Absent if the check did not get that far. */
  readonly holdings?: Holdings | undefined;
  /** How long it took to upgrade a copy of the schema and its standby; null without a rehearsal. */
  readonly rehearsalMs: number | null;
}

/** The primary's new data. */
export type Converted = {
  readonly systemIdentifier: string;
  readonly timeline: number;
  /** Where the timeline begins. */
  readonly forkLsn: Lsn;
  /** The end of the shutdown checkpoint. */
  readonly endLsn: Lsn;
  readonly carriedSlots: readonly string[];
};

/** What a step after the upgrade has done, and what it has left to the operator. */
export type Chores = {
  readonly messages: readonly string[];
  readonly warnings: readonly string[];
};
