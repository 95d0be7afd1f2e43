CREATE EXTENSION pg_replica;
SELECT extname, extversion FROM pg_extension WHERE extname = 'pg_replica';
SELECT pg_describe_object(classid, objid, 0) COLLATE "C" AS object FROM pg_depend
WHERE refobjid = (SELECT oid FROM pg_extension WHERE extname = 'pg_replica') AND deptype = 'e'
AND classid <> 'pg_type'::regclass ORDER BY 1;
-- nothing is granted to PUBLIC
SELECT proname FROM pg_proc WHERE pronamespace = 'pg_replica'::regnamespace AND has_function_privilege('public', oid, 'EXECUTE');
SELECT proname FROM pg_proc WHERE pronamespace = 'pg_replica'::regnamespace AND has_function_privilege('pg_monitor', oid, 'EXECUTE') ORDER BY 1;
SELECT relname, has_table_privilege('public', oid, 'SELECT') AS everybody, has_table_privilege('pg_monitor', oid, 'SELECT') AS monitor
FROM pg_class WHERE relnamespace = 'pg_replica'::regnamespace AND relkind IN ('r', 'v') ORDER BY 1;
-- the marker is the comment of a function, and not for publications
COMMENT ON FUNCTION pg_replica._mark(text) IS 'token 2.7 after 1.5, node a b, 2026-01-02T03:04:05Z';
SELECT term, index, parent_term, parent_index, node, at = '2026-01-02 03:04:05+00' AS at FROM pg_replica.token;
COMMENT ON FUNCTION pg_replica._mark(text) IS 'token 1.2 after none, node a, 2026-01-02T03:04:05Z';
SELECT term, index, parent_term, parent_index, node FROM pg_replica.token;
COMMENT ON FUNCTION pg_replica._mark(text) IS 'something else';
SELECT * FROM pg_replica.token;
SELECT count(*) FROM pg_class WHERE relnamespace = 'pg_replica'::regnamespace AND relkind = 'r';
\set VERBOSITY terse
SELECT pg_replica._mark('token 9.9 after none, node a, 2026-01-02T03:04:05Z');
DROP EXTENSION pg_replica;
SELECT count(*) FROM pg_namespace WHERE nspname = 'pg_replica';
CREATE EXTENSION pg_replica;
