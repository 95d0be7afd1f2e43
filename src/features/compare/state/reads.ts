/** What the command asks of each node, and what a node answers. No answer contains the contents of a row. */

import type { Lsn } from "../../../control/values/lsn.js";

/** A row's address is `page * addressesPerPage + line pointer`. The largest page has fewer line pointers than this. */
export const addressesPerPage = 2048;

export const relationsPerRequest = 1000;

/** The addresses from the first up to, but not including, the second. */
export type Range = readonly [from: number, to: number];

export interface Database {
  readonly oid: number;
  readonly name: string;
}

export interface ListedDatabase extends Database {
  readonly acceptsConnections: boolean;
  /** Changes when the database is renamed or moved. */
  readonly version: string;
}

export interface Relation {
  readonly oid: number;
  readonly schema: string;
  readonly name: string;
  /** With its schema, and quoted as in SQL. */
  readonly qualifiedName: string;
  /** A "container" has no rows of its own: it is a partitioned table, or a materialized view that is not populated. */
  readonly kind: "table" | "container" | "unlogged" | "temporary" | "sequence" | "foreign" | "other-method";
  readonly isShared: boolean;
  readonly parents: readonly number[];
  /** These two are estimates. `bytes` includes the TOAST table. */
  readonly pages: number;
  readonly bytes: number;
}

export interface TableRead {
  readonly oid: number;
  readonly ranges: readonly Range[];
}

export type Request =
  | { readonly kind: "databases" }
  /** Has one outcome, which says whether the database exists and can be opened. */
  | { readonly kind: "database"; readonly database: Database }
  /** Lists up to `relationsPerRequest` relations, in the order of their OIDs. */
  | { readonly kind: "relations"; readonly database: Database; readonly afterOid: number }
  /** Has an outcome for each of the first tables, and for at least one. The caller asks again for the others. */
  | { readonly kind: "digests" | "rows"; readonly database: Database; readonly tables: readonly TableRead[] };

export interface Contents {
  readonly kind: "read";
  /** For each range, either one digest, or `ADDRESS:HASH` of every visible row, separated by spaces. */
  readonly values: readonly string[];
  readonly pages: number;
  /** Changes whenever the table is rewritten or its columns change. Only requests for rows have this and `names`. */
  readonly shape: string;
  /** Changes whenever something is renamed that the text of a row may contain, such as a label of an enum. */
  readonly names: string;
}

export type Failure =
  | { readonly kind: "absent" }
  /** "slow" means that the statement has timed out. "busy" is any other error that does not indicate damage. */
  | { readonly kind: "slow" | "busy"; readonly message: string }
  /** An internal error (XX000) can have other causes than damage. */
  | { readonly kind: "damaged"; readonly message: string; readonly isInternal?: boolean };

export type Outcome = Contents | Failure;

export interface Result {
  readonly outcomes: readonly Outcome[];
  readonly databases?: readonly ListedDatabase[];
  readonly relations?: readonly Relation[];
}

export interface Position {
  readonly timeline: number;
  readonly lsn: Lsn;
}

/** Places a read in the order of the other nodes' reads. */
export interface Order {
  /** A standby reads only after it has replayed this. */
  readonly after?: Position | undefined;
  /** The transactions that were running on the primary. */
  readonly running?: readonly string[] | undefined;
}

export interface Answer extends Result {
  readonly kind: "answer";
  readonly isPrimary: boolean;
  /** Changes with the cluster's primary, and with this server's role or timeline. */
  readonly epoch: string;
  /** A standby that has replayed this has every commit that the read saw. Null unless the request had an `Order`. */
  readonly position: Position | null;
  /** On a primary, the transactions that were running before the read. On a standby, those of `running` that have committed. */
  readonly transactions: readonly string[];
}

export type Reply = Answer | { readonly kind: "unable"; readonly why: string; readonly isLasting: boolean };
