/** What to do about the differences that a comparison has found ("If nodes differ" in docs/operating/compare.md). No I/O. */

import { isSameSubject, type Subject } from "../state/record.js";
import type { ReportedDifference } from "./tally.js";

/** How much of the cluster a comparison has seen. */
export interface Coverage {
  /** All standbys, including those that were not compared. */
  readonly standbys: readonly string[];
  /** True if options or an interruption have limited the comparison to some of the data. */
  readonly isLimited: boolean;
  /** The tables whose rows were not compared to the end, for example because of a lock. */
  readonly unfinishedTables: readonly Subject[];
}

export interface Situation extends Coverage {
  readonly primary: string;
  readonly differences: readonly ReportedDifference[];
}

const seeManual = (heading: string) => `See "${heading}" in docs/operating/compare.md.`;
const distinct = (items: readonly string[]) => [...new Set(items)].sort();
const postponedRebuild =
  "Do not rebuild an index until its table has been compared, because REINDEX can overwrite the standbys' copies of the table.";

/** Returns paragraphs of lines. A line that is indented by five spaces is a command. */
export function adviceFor(situation: Situation): string[][] {
  const { differences } = situation;
  const inData = differences.filter((difference) => !isRebuildable(difference));
  // REINDEX reads the table on the primary, so the table must be right first.
  const indexes = differences.filter((one) => isRebuildable(one) && !inData.some((other) => isSameSubject(one, other)));
  const isTableCompared = (index: Subject) => !situation.unfinishedTables.some((table) => isSameSubject(table, index));
  return [
    rebuildAdvice(indexes.filter(isTableCompared)),
    indexes.every(isTableCompared) ? [] : [postponedRebuild],
    replaceAdvice(situation, differences.filter(isDisputedData)),
    restoreAdvice(
      situation,
      inData.filter(({ is_on_all_nodes }) => is_on_all_nodes),
    ),
  ].filter((lines) => lines.length > 0);
}

/** True if some nodes may have rows that a query on the primary could overwrite. */
export function isDisputedData(difference: ReportedDifference): boolean {
  return !isRebuildable(difference) && !difference.is_on_all_nodes;
}

/** An index that is missing or extra is a difference of the catalogs, which REINDEX does not repair. */
function isRebuildable({ is_index, kind }: ReportedDifference): boolean {
  return is_index && kind !== "missing" && kind !== "extra";
}

function command(text: string): string {
  return `     ${text}`;
}

function rebuildAdvice(indexes: readonly ReportedDifference[]): string[] {
  if (indexes.length === 0) return [];
  const placeOf = ({ database }: ReportedDifference) =>
    database === null ? "In any database:" : `In database "${database}":`;
  return [
    "Rebuild these indexes on the primary, which replaces them on all nodes, and then compare again.",
    "REINDEX blocks the use of the table meanwhile, unless you write REINDEX INDEX CONCURRENTLY.",
    ...distinct(indexes.map(placeOf)).flatMap((place) => {
      const names = indexes.flatMap((index) => (placeOf(index) === place ? (index.relation ?? []) : []));
      return [`   ${place}`, ...distinct(names).map((name) => command(`REINDEX INDEX ${name};`))];
    }),
  ];
}

function replaceAdvice(situation: Situation, disputed: readonly ReportedDifference[]): string[] {
  if (disputed.length === 0) return [];
  const { primary } = situation;
  const source = chooseSource(situation, disputed);
  const undecided = disputed.filter(lacksMajority);
  const steps = [["Save their rows on the standbys first, for example with pg_dump --table."]];
  if (undecided.length > 0) {
    steps.push(...furtherComparison(situation, undecided).map((line) => [line]), [
      "No majority shows which node is right, so re-clone none until you have decided that from the rows.",
      `   ${seeManual("Without a majority")}`,
    ]);
  } else if (source === undefined) {
    steps.push([
      "No node is known to be right in everything, so re-clone none until you have chosen the best.",
      `   ${seeManual("Without a majority")}`,
    ]);
  } else {
    if (source !== primary) {
      steps.push([
        `Make a sound node the primary, and save the rows on ${primary} too, before any client reads these tables:`,
        command(`pg_replica switchover --candidate ${source}`),
      ]);
    }
    steps.push(...replacementSteps(situation, disputed));
  }
  return [
    `Do not query or vacuum the tables that differ on the primary ${primary}. That can overwrite the standbys' copies.`,
    ...steps.flatMap(([first, ...rest], index) => [`${index + 1}. ${first}`, ...rest]),
  ];
}

function replacementSteps(situation: Situation, disputed: readonly ReportedDifference[]): string[][] {
  // Standbys are compared only with the primary. Where the primary is unreadable, standbys that seem to agree may differ, and
  // a clone of the wrong one would then outvote the right one.
  const isUnverified = ({ node, error, groups }: ReportedDifference) =>
    node === situation.primary && error !== null && groups.some((group) => group.length > 1);
  if (disputed.some(isUnverified)) {
    return [
      [
        `The standbys may differ where ${situation.primary} is unreadable. Compare them, and follow the new report:`,
        command("pg_replica compare"),
      ],
    ];
  }
  const suspects = distinct(disputed.flatMap((difference) => difference.suspects));
  const replace = [
    "If the rows confirm that the suspects are wrong, replace their data:",
    ...suspects.map((node) => command(`pg_replica reinit ${node} --source primary --wait`)),
    command("pg_replica compare"),
    `   Otherwise re-clone no node. ${seeManual("Without a majority")}`,
  ];
  if (!situation.isLimited && situation.unfinishedTables.length === 0) return [replace];
  return [["Compare the remaining data too. A suspect may have the only sound copy of another table."], replace];
}

function lacksMajority({ groups, suspects }: ReportedDifference): boolean {
  return suspects.length === groups.flat().length;
}

/** Returns the node whose data should replace the suspects'. A switchover is refused if its candidate has any record. */
function chooseSource({ primary, standbys, differences }: Situation, disputed: readonly ReportedDifference[]) {
  if (!disputed.some(({ suspects }) => suspects.includes(primary))) return primary;
  return standbys.find(
    (node) =>
      disputed.every(({ groups }) => groups.flat().includes(node)) &&
      differences.every(({ suspects }) => !suspects.includes(node)),
  );
}

/** Names the standbys that took no part in one of these results, and so could change it. */
function furtherComparison({ standbys }: Situation, differences: readonly ReportedDifference[]): string[] {
  const absent = standbys.filter((node) => differences.some(({ groups }) => !groups.flat().includes(node)));
  return absent.length === 0 ? [] : [`Compare again, and include ${absent.join(", ")}, which may have a sound copy.`];
}

function restoreAdvice(situation: Situation, damaged: readonly ReportedDifference[]): string[] {
  if (damaged.length === 0) return [];
  return [
    "No compared node has a sound copy of what is marked DAMAGED, so a switchover or a re-clone would not repair it.",
    ...furtherComparison(situation, damaged),
    'Unless the error names a cause that you can correct, restore that data from a backup with "pg_replica restore --into".',
    seeManual("Damage on all nodes"),
  ];
}
