/** Finds the indexes whose entries the new version may compute or sort differently. It errs on the side of naming one. */
import { type StaleIndex, unbuiltIndexes } from "../../../postgres/checks/stale-indexes.js";
import { type Differences, filesInUse } from "./installation.js";
import type { LiveServer } from "./live-server.js";

export interface IndexFacts {
  /** Its expressions, predicate and operator classes, and the sources of the user's functions that these call. */
  readonly text: string;
  /** The providers of the collations that it sorts by, and of all that its text may use. "C" and "POSIX" have none. */
  readonly sortsBy: readonly string[];
  readonly uses: readonly string[];
  readonly databaseProvider: string;
}

export interface Change extends Omit<Differences, "missingFiles"> {
  readonly from: number;
  readonly to: number;
}

const textSearch = /tsvector|tsquery|ts_lexize/i;
const patterns = /~|regexp_|substring|similar/i;
const characterClasses = /\b(?:lower|upper|initcap|ilike)\b|citext|~|regexp_|substring|similar/i;

/** Returns why the index must be rebuilt, or null. Extend this from the release notes of each new version. */
export function whyStale({ text, sortsBy, uses, databaseProvider }: IndexFacts, change: Change): string | null {
  const { providers, changedFiles } = change;
  const passes = (major: number) => change.from < major && major <= change.to;
  const classifies = characterClasses.test(text);
  const collated = [
    ...sortsBy,
    ...(classifies || /[<>] |[<>]=|trgm_ops/.test(text.replace(/[-#@<]>+/g, "")) ? uses : []),
  ];
  const rules: ReadonlyArray<[applies: boolean, reason: string]> = [
    [
      collated.some((provider) => providers.includes(provider)),
      "the new installation has another version of its collation library",
    ],
    [
      passes(18) && databaseProvider !== "c" && (textSearch.test(text) || /trgm|ltree_ops/.test(text)),
      "PostgreSQL 18 changes case with the database's locale provider instead of the C library",
    ],
    [
      (passes(14) || passes(18) || passes(19)) &&
        textSearch.test(text.replace(/tsvector_ops|to_tsvector\('simple'/g, "")),
      "the new version stems some words differently",
    ],
    [
      changedFiles.length > 0 && (/unaccent/i.test(text) || textSearch.test(text)),
      `dictionary file "${changedFiles[0]}" differs from the old version's`,
    ],
    [
      /\b(?:(?:is_)?normalized?|unicode_assigned)\b/i.test(text) || (classifies && uses.includes("b")),
      "the new version has newer Unicode tables",
    ],
    [
      passes(14) && patterns.test(text) && /\\[DW1-9]/.test(text),
      "PostgreSQL 14 matches \\D, \\W and back references differently",
    ],
    [passes(14) && /\bextract\s*\(/i.test(text), "EXTRACT returns numeric from PostgreSQL 14 on"],
    [passes(19) && /\bjson_array\s*\(\s*select/i.test(text), "PostgreSQL 19 returns an empty JSON_ARRAY for no rows"],
    [passes(19) && /\bpg_lsn\b/.test(text), "PostgreSQL 19 prints values of type pg_lsn with leading zeros"],
    [passes(15) && text.includes('"char"'), 'PostgreSQL 15 prints non-ASCII values of type "char" differently'],
  ];
  return rules.find(([applies]) => applies)?.[1] ?? null;
}

/** Stored text need not be convertible to UTF-8, least of all with SQL_ASCII, so it is searched as bytes. */
const inBytes = (expression: string) => `convert_to(${expression}, getdatabaseencoding())`;
type IndexRow = Omit<IndexFacts, "text"> & { name: Buffer; text: Buffer; path: string | null };

/** Reading a row as JSON gives null for the columns that an older version lacks. Only a stored expression names its collations. */
const indexesSql = `
WITH db AS (
  SELECT coalesce(j->>'datlocprovider', 'c') AS provider, coalesce(j->>'datlocale', j->>'daticulocale', j->>'datcollate') AS locale
    FROM pg_database d, to_jsonb(d) j WHERE datname = current_database()
), collations AS (
  SELECT c.oid, collprovider::text AS provider FROM pg_collation c, to_jsonb(c) j
   WHERE collprovider <> 'd' AND coalesce(j->>'colllocale', j->>'colliculocale', j->>'collcollate') NOT IN ('C', 'POSIX')
   UNION ALL SELECT 100, provider FROM db WHERE locale NOT IN ('C', 'POSIX')
), providers AS (SELECT jsonb_object_agg(oid, provider) AS by_oid FROM collations)
SELECT convert_to(indexrelid::regclass::text, CASE getdatabaseencoding() WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END) AS name,
       pg_relation_filepath(indexrelid) AS path, db.provider AS "databaseProvider",
       ${inBytes(`concat_ws(' ', pg_get_expr(indexprs, indrelid), pg_get_expr(indpred, indrelid),
         (SELECT string_agg(opcname, ' ') FROM pg_opclass WHERE oid = ANY (indclass) AND opcmethod = relam))`)} AS text,
       ARRAY(SELECT by_oid->>id::text FROM unnest(indcollation) id) AS "sortsBy",
       ARRAY(SELECT by_oid->>id[1] FROM regexp_matches(concat(indexprs, indpred, ' collid 100'), 'collid ([0-9]+)', 'g') id) AS uses
  FROM pg_index JOIN pg_class c ON c.oid = indexrelid, db, providers
 WHERE indexrelid >= 16384 AND relkind = 'i' AND relpersistence <> 't' AND relnamespace <> 'pg_toast'::regnamespace ORDER BY 1`;

const functionsSql = `
SELECT ${inBytes("lower(proname)")} AS name,
       ${inBytes("concat(string_agg(CASE prosrc WHEN '' THEN pg_get_functiondef(oid) ELSE prosrc END, ' '))")} AS source
  FROM pg_proc WHERE oid >= 16384 AND prokind = 'f' GROUP BY 1`;

/** PostgreSQL does not record what a function's body calls, so this goes by names. */
function withCalledFunctions(text: string, sources: ReadonlyMap<string, string>): string {
  const parts = new Set([text]);
  for (const part of parts) {
    // Like lower() on a name, this folds only ASCII.
    const folded = part.replace(/[A-Z]+/g, (letters) => letters.toLowerCase());
    for (const [, quoted, plain] of folded.matchAll(/(?:"([^"]{1,63})"|([\w$\x80-\xff]{1,63}))\s*\(/g))
      parts.add(sources.get(quoted ?? plain ?? "") ?? "");
  }
  return [...parts].join(" ");
}

/** Includes those that still wait from an earlier upgrade. */
export async function findStaleIndexes(server: LiveServer, pgdata: string, change: Change): Promise<StaleIndex[]> {
  const earlier = new Map((await unbuiltIndexes(pgdata)).map(({ path, reason }) => [path, reason]));
  const stale: StaleIndex[] = [];
  for (const database of await server.databases()) {
    const indexes = await server.rows<IndexRow>(database, indexesSql);
    if (indexes.length === 0) continue;
    const functions = await server.rows<{ name: Buffer; source: Buffer }>(database, functionsSql);
    const sources = new Map(functions.map(({ name, source }) => [name.toString("latin1"), source.toString("latin1")]));
    const changedFiles = await filesInUse(server, database, change.changedFiles);
    for (const { name, path, ...facts } of indexes) {
      // It has just been dropped.
      if (path === null) continue;
      const text = withCalledFunctions(facts.text.toString("latin1"), sources);
      const reason = whyStale({ ...facts, text }, { ...change, changedFiles }) ?? earlier.get(path);
      if (reason !== undefined) stale.push({ database, name: String(name), path, reason });
    }
  }
  return stale;
}
