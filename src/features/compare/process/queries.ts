/** The SQL of a comparison. Every statement is a transaction of its own, and reads a limited part of one table. */

import { addressesPerPage, relationsPerRequest, type TableRead } from "../state/reads.js";

/** A connection limit of -2 marks a database whose DROP has begun. */
export const databasesSql = `
SELECT oid, datname AS name, datallowconn AS "acceptsConnections", xmin::text AS version
  FROM pg_database WHERE datconnlimit <> -2 ORDER BY datname`;

const kindSql = `CASE
  WHEN c.relpersistence = 't' THEN 'temporary' WHEN c.relkind = 'S' THEN 'sequence' WHEN c.relkind = 'f' THEN 'foreign'
  WHEN c.relkind = 'p' OR NOT c.relispopulated THEN 'container' WHEN c.relpersistence = 'u' THEN 'unlogged'
  WHEN c.relam IN (SELECT oid FROM pg_am WHERE amhandler = 'heap_tableam_handler'::regproc) THEN 'table'
  ELSE 'other-method' END`;

const blockSize = "current_setting('block_size')::int8";

/** pg_relation_size() would wait for a lock. The first file covers a table that has not been vacuumed since it was filled. */
const estimatedBytes = (relation: string) =>
  `coalesce(greatest(${relation}.relpages * ${blockSize}, (pg_stat_file(pg_relation_filepath(${relation}.oid), true)).size), 0)`;

export const relationsSql = `
SELECT c.oid, n.nspname AS schema, c.relname AS name, format('%I.%I', n.nspname, c.relname) AS "qualifiedName",
       ${kindSql} AS kind, c.relisshared AS "isShared", ARRAY(SELECT inhparent FROM pg_inherits WHERE inhrelid = c.oid) AS parents,
       (${estimatedBytes("c")} / ${blockSize})::float8 AS pages, (${estimatedBytes("c")} + ${estimatedBytes("toast")})::float8 AS bytes
  FROM (SELECT * FROM pg_class WHERE relkind IN ('r', 'm', 'p', 'S', 'f') AND oid > $1 ORDER BY oid LIMIT ${relationsPerRequest}) c
       JOIN pg_namespace n ON n.oid = c.relnamespace LEFT JOIN pg_class toast ON toast.oid = c.reltoastrelid
 ORDER BY c.oid`;

export const namesSql = `
SELECT c.oid, format('%I.%I', n.nspname, c.relname) AS name FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE c.oid = ANY ($1::oid[]) AND c.relkind IN ('r', 'm') AND ${kindSql} = 'table'`;

/** VACUUM overwrites other columns of these catalogs in place, without creating a new version of the row. */
const stableColumns: Readonly<Record<string, readonly string[]>> = {
  "pg_catalog.pg_class": [
    "oid",
    "relname",
    "relnamespace",
    "reltype",
    "relowner",
    "relfilenode",
    "reltablespace",
    "reltoastrelid",
    "relpersistence",
    "relkind",
    "relnatts",
    "relrowsecurity",
    "relacl",
  ],
  "pg_catalog.pg_database": ["oid", "datname", "datdba", "encoding", "datallowconn", "dattablespace", "datacl"],
};

/**
 * The address and xmin identify a version of a row; freezing does not change the xmin that SQL shows. A cast to text could be
 * a function of the table's owner, while record_out() calls only output functions, which only a superuser can create.
 */
function rowHash(name: string): string {
  const columns = ["ctid", "xmin", ...(stableColumns[name] ?? ["*"])].map((column) => `t.${column}`);
  return `hashtextextended(textin(record_out(ROW(${columns.join(", ")}))) COLLATE "C", 0)`;
}

const tid = (page: string, line: string) => `format('(%s,%s)', ${page}, ${line})::tid`;
const tidAt = (address: string) => tid(`${address} / ${addressesPerPage}`, `${address} % ${addressesPerPage}`);

/** PostgreSQL 13 cannot scan a range of pages, so it is given every possible address. A row takes at least 28 bytes. */
function inRange(major: number): string {
  if (major >= 14) return `t.ctid >= ${tidAt("r.first")} AND t.ctid < ${tidAt("r.beyond")}`;
  return `t.ctid = ANY (ARRAY(
    SELECT ${tid("page", "line")}
      FROM generate_series(r.first / ${addressesPerPage}, (r.beyond - 1) / ${addressesPerPage}) page,
           generate_series(1, ${blockSize} / 28) line
     WHERE page * ${addressesPerPage} + line BETWEEN r.first AND r.beyond - 1))`;
}

/** Changes whenever one of these rows of a catalog does. */
const versionOf = (catalog: string, condition = "true") =>
  `(SELECT sum(hashtextextended(ctid::text || xmin::text, 0)) FROM ${catalog} WHERE ${condition})`;

const shapeSql = (oid: number) =>
  `concat_ws(' ', pg_relation_filenode(${oid}::oid), ${versionOf("pg_class", `oid = ${oid}::oid`)},
             ${versionOf("pg_attribute", `attrelid = ${oid}::oid`)})`;

/** The catalogs in which the output functions of aclitem, anyarray and types such as regclass look up names. */
const namingCatalogs = [
  "pg_authid",
  "pg_class",
  "pg_collation",
  "pg_enum",
  "pg_namespace",
  "pg_operator",
  "pg_proc",
  "pg_ts_config",
  "pg_ts_dict",
  "pg_type",
];

/** Follows the columns' types through arrays, domains, composite types, ranges and multiranges. */
const namesVersionSql = (oid: number) => `(
WITH RECURSIVE used (type) AS (
  SELECT atttypid FROM pg_attribute WHERE attrelid = ${oid}::oid AND attnum > 0
  UNION
  SELECT part.type FROM used JOIN pg_type y ON y.oid = used.type, LATERAL (
    VALUES (y.typelem), (y.typbasetype)
    UNION ALL SELECT atttypid FROM pg_attribute WHERE attrelid = y.typrelid AND attnum > 0
    UNION ALL SELECT rngsubtype FROM pg_range g
               WHERE y.typtype IN ('r', 'm') AND y.oid IN (g.rngtypid, (to_jsonb(g) ->> 'rngmultitypid')::oid)) part (type)
), types AS (SELECT y.oid, y.typname, y.typnamespace, y.typrelid FROM used JOIN pg_type y ON y.oid = used.type)
SELECT concat_ws(' ', ${versionOf("pg_enum", "enumtypid IN (SELECT oid FROM types)")},
  ${versionOf("pg_attribute", "attrelid IN (SELECT typrelid FROM types)")},
  CASE WHEN EXISTS (SELECT FROM types WHERE typnamespace = 'pg_catalog'::regnamespace AND typname ~ '^(reg|aclitem|anyarray)')
       THEN concat_ws(' ', ${namingCatalogs.map((catalog) => versionOf(catalog)).join(", ")}) END))`;

export interface TableRow {
  /** False if another table has taken the name since it was looked up. */
  readonly isSame: boolean | null;
  readonly values: string[];
  readonly pages: number;
  readonly shape: string;
  readonly names: string;
}

/** @param name as `namesSql` has quoted it */
export function tableQuery(kind: "digests" | "rows", { oid, ranges }: TableRead, name: string, major: number) {
  const hash = rowHash(name);
  const value =
    kind === "digests" ? `concat(count(*), ':', sum(${hash}))` : `string_agg(concat(t.ctid, ':', ${hash}), ' ')`;
  const text = `
SELECT to_regclass($1)::oid = ${oid}::oid AS "isSame", (pg_relation_size(${oid}::oid) / ${blockSize})::float8 AS pages,
       ${kind === "rows" ? shapeSql(oid) : "''"} AS shape, ${kind === "rows" ? namesVersionSql(oid) : "''"} AS names,
       ARRAY(SELECT (SELECT coalesce(${value}, '') FROM ONLY ${name} t WHERE ${inRange(major)})
               FROM unnest($2::int8[], $3::int8[]) WITH ORDINALITY r (first, beyond, number) ORDER BY r.number) AS values`;
  return { text, values: [name, ranges.map(([from]) => from), ranges.map(([, to]) => to)] };
}
