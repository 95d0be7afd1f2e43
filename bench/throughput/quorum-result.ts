/** What `bench/throughput/quorum.ts` measures, and what is good enough. */

export const kinds = ["insert", "tpcb"] as const;
export type Kind = (typeof kinds)[number];

export const kindNames: Readonly<Record<Kind, string>> = {
  insert: "single inserts -M prepared",
  tpcb: "pgbench (TPC-B) -M prepared",
};

/** The least share of the throughput of stock PostgreSQL with as many synchronous standbys. */
export const floor = 0.97;
