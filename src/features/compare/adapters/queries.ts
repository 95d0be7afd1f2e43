/** The SQL of a comparison. It reads only catalogs, and leaves all other relations to extension/compare. */

import { type RelationRead, relationsPerStatement } from "../state/reads.js";

/** A connection limit of -2 marks a database whose DROP has begun. */
export const databasesSql = `
SELECT oid, textsend(datname::text) AS name, datallowconn AS "acceptsConnections", xmin::text AS version
  FROM pg_database WHERE datconnlimit <> -2 ORDER BY datname`;

/** extension/compare/index_pages.c has the same indexes. */
const handlers = "{heap_tableam_handler, bthandler, hashhandler, ginhandler, gisthandler, spghandler, brinhandler}";

const kindSql = `CASE
  WHEN c.relpersistence = 't' THEN 'temporary' WHEN c.relkind = 'f' THEN 'foreign' WHEN c.relkind = 'p' THEN 'container'
  WHEN c.relpersistence = 'u' THEN 'unlogged' WHEN c.relkind = 'S' THEN 'sequence'
  WHEN c.relam NOT IN (SELECT oid FROM pg_am WHERE amhandler = ANY ('${handlers}'::regproc[])) THEN 'other-method'
  WHEN NOT i.indisvalid THEN 'invalid' WHEN c.relkind = 'i' THEN 'index' WHEN c.relkind = 't' THEN 'toast' ELSE 'table' END`;

/** pg_depend omits the catalogs, which have low OIDs. pg_class has no index on reltoastrelid. */
const ownerSql = `coalesce(i.indrelid, CASE WHEN c.relkind = 't' THEN coalesce(
  (SELECT refobjid FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'i' LIMIT 1),
  (SELECT oid FROM pg_class WHERE oid < 16384 AND reltoastrelid = c.oid)) END)`;

/**
 * pg_relation_size() would wait for a lock, so the size is an estimate. The first file covers a table that has not been vacuumed since it was filled.
 * With a plain join, every statement would read all of pg_index.
 */
const relationRowsSql = `
SELECT c.oid::int8, n.nspname AS schema, c.relname AS name, format('%I.%I', n.nspname, c.relname) AS "qualifiedName",
       ${kindSql} AS kind, c.relisshared AS "isShared", ${ownerSql}::int8 AS owner,
       ARRAY(SELECT inhparent::int8 FROM pg_inherits WHERE inhrelid = c.oid) AS parents, page.bytes AS "bytesPerPage",
       greatest(c.relpages, (pg_stat_file(pg_relation_filepath(c.oid), true)).size / page.bytes) AS pages
  FROM (SELECT * FROM pg_class WHERE relkind IN ('r', 'm', 'p', 'S', 'f', 'i', 't') AND oid > $1 ORDER BY oid LIMIT ${relationsPerStatement}) c
       JOIN pg_namespace n ON n.oid = c.relnamespace
       LEFT JOIN LATERAL (SELECT indrelid, indisvalid FROM pg_index WHERE indexrelid = c.oid LIMIT 1) i ON true,
       (SELECT current_setting('block_size')::int) page (bytes)`;

/** Returns the bytes of one JSON array, in UTF-8 if $2 is true. An agent parses that much faster than rows. */
export const relationsSql = `
SELECT CASE WHEN $2 THEN convert_to(list, 'UTF8') ELSE textsend(list) END AS list
  FROM (SELECT coalesce(json_agg(r ORDER BY oid), '[]')::text FROM (${relationRowsSql}) r) listed (list)`;

/** The first column takes the lock that keeps the second one true. */
export const pagesSql = `
SELECT set_config('pg_replica.page_hashes', $1, true) AS answer, pg_relation_filenode($2)::text AS file`;

/** The shorter time limit leaves time to read the first relation by itself. The request consists of numbers. */
export const batchSql = (relations: readonly RelationRead[]) => `
SET LOCAL statement_timeout = '1s';
SELECT set_config('pg_replica.page_hashes', 'batch;${relations.map(({ oid, ranges }) => [oid, ranges]).join(";")}', true) AS answer`;
