/** The differences that a node remembers, and the finding that reports them. */

import { type Finding, findingOf } from "../../../control/values/findings.js";

declare module "../../../control/view/node-view.js" {
  interface NodeView {
    /** The length of this node's record of differences; absent if it has none. */
    readonly differenceCount?: number;
  }
}

/** Without a table it is a whole database, and without a database a shared catalog. */
export interface Subject {
  readonly database: string | null;
  readonly table: string | null;
  /** True in a record if nothing was found to differ, but the node's base backup may have had the database wrong. */
  readonly isDoubt?: boolean;
  /** The OID of a doubtful database, which outlasts a change of its name. A stored record may lack it. */
  readonly oid?: number;
}

/** Stands for differences that the record does not name. Only a comparison of everything clears it. */
export const unnamed: Subject = { database: null, table: null };

const maxSubjects = 200;
const namedInFinding = 3;

export function isSameSubject(a: Subject, b: Subject): boolean {
  return a.database === b.database && a.table === b.table;
}

export function describeSubject({ database, table }: Subject): string {
  if (database === null) return table === null ? "tables that are not recorded by name" : `shared catalog ${table}`;
  return table === null ? `database "${database}"` : `table ${table} of database "${database}"`;
}

export function changedRecord(record: readonly Subject[], add: readonly Subject[], clear: readonly Subject[]) {
  const isIn = (list: readonly Subject[], subject: Subject) => list.some((other) => isSameSubject(other, subject));
  // A difference that has been found replaces the doubt.
  const changed = record.filter((subject) => !isIn(clear, subject) && !(subject.isDoubt && isIn(add, subject)));
  const has = (subject: Subject) => isIn(changed, subject);
  for (const subject of add) {
    const entry = has(subject) || changed.length < maxSubjects ? subject : unnamed;
    if (!has(entry)) changed.push(entry);
  }
  return changed;
}

export function differenceFindings(record: readonly Subject[], node: string): Finding[] {
  if (record.length === 0) return [];
  const found = record.filter(({ isDoubt }) => !isDoubt);
  const subjects = found.length > 0 ? found : record;
  const named = subjects.slice(0, namedInFinding).map(describeSubject).join(", ");
  const more = subjects.length > namedInFinding ? ` and ${subjects.length - namedInFinding} more` : "";
  const facts = { differs: true, cannotBePromoted: true } as const;
  if (found.length === 0) {
    const problem = `its data may differ in ${named}${more}, because of a copy or move during its base backup`;
    const fix = `Run "pg_replica compare", which clears this if those databases are equal or have been dropped. Otherwise make sure that this node is a standby, and run "pg_replica reinit ${node} --source primary" while no database is copied or moved.`;
    return [findingOf(facts, { check: "compare", level: "warning", subject: node, problem, fix })];
  }
  const problem = `a comparison has found that its data differs from another node's or is unreadable, in ${named}${more}`;
  const fix = `Run "pg_replica compare", and follow its advice. Until you have saved the standbys' rows, do not query those tables on the primary, which can overwrite them.`;
  return [findingOf(facts, { check: "compare", level: "error", subject: node, problem, fix })];
}
