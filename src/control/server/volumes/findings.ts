/** Describes missing, outdated and nearly full volumes. */
import { type Finding, findingOf, warning } from "../../values/findings.js";
import type { NodeFacts } from "../../values/node-facts.js";
import { fixedVolumes, isTablespace, type VolumeObservation, type VolumeRecord } from "./condition.js";

const volumeCheck = "volume";

export const freeSpaceHint = "Free space on that volume or enlarge it. Never delete files from pg_wal.";

/** A volume is nearly full when it has less free space than both of these. */
const lowBytes = 2 ** 30;
const lowShare = 0.05;

type Named = Pick<VolumeRecord, "id" | "path">;

export function describeIncompleteSource(nodeName: string): string {
  return `node "${nodeName}" lacks a volume, so a clone of it would be incomplete`;
}

export function volumeName({ id }: Pick<Named, "id">): string {
  if (isTablespace(id)) return `tablespace ${id}`;
  return id === fixedVolumes.wal ? "the WAL directory" : "the data directory";
}

function describe(volume: Named): string {
  return `${volumeName(volume)} ("${volume.path}")`;
}

export function describeLoss(record: VolumeRecord): string {
  if (record.condition === "stale") return `${describe(record)} may lack changes made while its volume was missing`;
  if (record.condition === "replaced") return `${describe(record)} is not the directory that held this node's data`;
  return `${describe(record)} is missing or unreadable`;
}

/** @param isDisqualifying false if no other node has the volume either */
export function lossFinding(record: VolumeRecord, nodeName: string, isDisqualifying: boolean): Finding {
  const problem = describeLoss(record);
  const about = { check: volumeCheck, subject: volumeName(record), level: "error" } as const;
  if (!record.holdsData) {
    const fix = "Mount its volume, or drop the tablespace.";
    return warning(about.check, about.subject, `${problem}; it held no permanent data`, fix);
  }
  if (isDisqualifying) {
    const treatment = "the node counts as tagged nofailover and noloadbalance";
    return findingOf(
      { lacksVolume: true, cannotBePromoted: true },
      { ...about, problem: `${problem}, so ${treatment}`, fix: repairOf(record, nodeName) },
    );
  }
  const last = isTablespace(record.id) ? "drop the tablespace or restore a backup" : "restore a backup";
  const fix = `Mount the volume. If its data is lost, ${last}.`;
  return findingOf({ lacksVolume: true }, { ...about, problem: `${problem}, and no other node has it`, fix });
}

function repairOf({ id, condition }: VolumeRecord, nodeName: string): string {
  const reinit = `run "pg_replica reinit ${nodeName}"`;
  if (!isTablespace(id))
    return "Mount the volume and restart the node. If it is lost, move the data directory aside first.";
  if (condition === "stale") return `A standby is cloned again automatically. If that does not happen, ${reinit}.`;
  return `Mount the volume. If it is lost, mount a replacement and ${reinit}.`;
}

export function unresponsiveFinding(): Finding {
  const problem = "a volume with a tablespace, the WAL or the data directory does not respond";
  const fix = "Check this node's mounts and its kernel log.";
  return findingOf(
    { lacksVolume: true, cannotBePromoted: true },
    { check: volumeCheck, level: "error", subject: "volumes", problem, fix },
  );
}

/** Short enough for `doctor` to wait. */
export const stalledWriteMs = 3000;

/** @param error why the test write has failed; null if it is still pending */
export function stalledWriteFinding(name: string, consequences: NodeFacts = {}, error: string | null = null): Finding {
  const outcome = error === null ? `has taken more than ${stalledWriteMs / 1000} s` : `failed: ${error}`;
  const fix = "Check this node's storage and its kernel log.";
  const facts = { cannotWrite: true, cannotBePromoted: true, ...consequences } as const;
  return findingOf(facts, {
    check: "storage",
    level: "error",
    subject: name,
    problem: `a test write to ${name} ${outcome}`,
    fix,
  });
}

/** The text omits the amount, because every change in it would be gossiped. */
export function spaceFindings(observations: readonly VolumeObservation[]): Finding[] {
  return observations
    .filter(({ space }) => space !== null && space.freeBytes < Math.min(lowBytes, space.totalBytes * lowShare))
    .map((volume) =>
      warning(
        volumeCheck,
        volumeName(volume),
        `the volume of ${describe(volume)} is more than ${100 - 100 * lowShare}% full, or out of inodes`,
        "Free some space or enlarge the volume. When it is full, writes fail on a primary, and a standby stops.",
      ),
    );
}
