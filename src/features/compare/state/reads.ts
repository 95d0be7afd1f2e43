/** What the command asks of each node, and what a node answers. No answer contains the contents of a row. */

import type { Lsn } from "../../../control/values/lsn.js";

/** Release 0.9.0 requires this in every request and answer. */
export const method = "pages";

/** Release 0.9.0 takes a shorter list for the last one. */
export const relationsPerStatement = 1000;

/** Returns the OID after which a list of relations may continue, or null if the list is the last one. */
export function continuationOf(relations: readonly Relation[]): number | null {
  return relations.length % relationsPerStatement === 0 ? (relations.at(-1)?.oid ?? null) : null;
}

/** The pages from the first up to, but not including, the second. */
export type Range = readonly [from: number, to: number];

export interface Database {
  readonly oid: number;
  /** For people. PostgreSQL does not know the encoding of a database's name, so a login needs its bytes. */
  readonly name: string;
  readonly nameInHex: string;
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
  /** A "container" is a partitioned table. An "invalid" index is being built or dropped, or its build has failed. */
  readonly kind:
    | ("table" | "toast" | "index" | "sequence")
    | ("container" | "unlogged" | "temporary" | "foreign" | "other-method" | "invalid");
  readonly isShared: boolean;
  readonly parents: readonly number[];
  /** The table to which an index or a TOAST table belongs. */
  readonly owner: number | null;
  /** An estimate. */
  readonly pages: number;
  readonly bytesPerPage: number;
}

export interface RelationRead {
  readonly oid: number;
  readonly ranges: readonly Range[];
}

export type Request =
  | { readonly kind: "databases" }
  /** Lists the next relations, in the order of their OIDs; see `continuationOf`. Its outcome says whether that has worked. */
  | { readonly kind: "relations"; readonly database: Database; readonly afterOid: number }
  /** Has an outcome for each of the first tables, and for at least one. The caller asks again for the others. */
  | { readonly kind: "digests" | "pages"; readonly database: Database; readonly tables: readonly RelationRead[] };

/** As extension/compare/page_hashes.c writes it. */
export interface Page {
  readonly block: number;
  readonly lsn: string;
  /** Empty if the page is unreadable. */
  readonly hash: string;
  /** Why the page is unreadable, or how it contradicts the commit log or the visibility map. Otherwise empty. */
  readonly fault: string;
  /** `CTID:HASH` of every visible row. */
  readonly rows: readonly string[];
}

export interface Contents {
  readonly kind: "read";
  /** The number of pages in the relation. */
  readonly size: number;
  /** Changes whenever the relation is rewritten. */
  readonly file: string;
  /** One for each range, if the request was for digests. A digest is empty if one of its pages has a fault. */
  readonly digests: readonly string[];
  /** Every page of every range, if the request was for pages. */
  readonly pages: readonly Page[];
}

export type Failure =
  | { readonly kind: "absent" }
  /** "slow" means that the statement has timed out, and "busy" that something else is in the way, such as a lock. */
  | { readonly kind: "slow" | "busy" | "failed"; readonly message: string };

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
}

export interface Answer extends Result {
  readonly kind: "answer";
  readonly method?: string;
  readonly isPrimary: boolean;
  /** Changes with the cluster's primary, and with this server's role or timeline. */
  readonly epoch: string;
  /** A standby that has replayed this has every commit that the read saw. Null unless the request had an `Order`. */
  readonly position: Position | null;
}

export type Reply = Answer | { readonly kind: "unable"; readonly why: string; readonly isLasting: boolean };
