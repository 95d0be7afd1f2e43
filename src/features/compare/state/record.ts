/** The differences that a node remembers, and the finding that reports them. */

import type { Finding } from "../../../control/values/findings.js";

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
  const changed = record.filter((subject) => !clear.some((one) => isSameSubject(one, subject)));
  const has = (subject: Subject) => changed.some((one) => isSameSubject(one, subject));
  for (const subject of add) {
    const entry = has(subject) || changed.length < maxSubjects ? subject : unnamed;
    if (!has(entry)) changed.push(entry);
  }
  return changed;
}

export function differenceFindings(record: readonly Subject[], node: string): Finding[] {
  if (record.length === 0) return [];
  const named = record.slice(0, namedInFinding).map(describeSubject).join(", ");
  const more = record.length > namedInFinding ? ` and ${record.length - namedInFinding} more` : "";
  return [
    {
      check: "compare",
      level: "error",
      subject: node,
      blocks: ["promotion"],
      problem: `a comparison has found that its data differs from another node's or is unreadable, in ${named}${more}`,
      fix: `Run "pg_replica compare" to see which nodes agree. If this node is wrong, make sure that it is a standby and run "pg_replica reinit ${node}".`,
    },
  ];
}
