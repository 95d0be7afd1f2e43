-- Complain if the script is sourced in psql rather than run by ALTER EXTENSION.
\echo Use "ALTER EXTENSION pg_replica UPDATE TO '0.3.0'" to load this file. \quit

-- Existing objects are left alone, so grants and dependent views survive the update.

CREATE FUNCTION pg_replica.readiness()
RETURNS TABLE (node_id text, check_name text, level text, subject text, blocks text[], problem text, fix text)
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT *
    FROM json_to_recordset(pg_replica._call('readiness', '{}')) AS r (
        node text,
        "check" text,
        level text,
        subject text,
        blocks text[],
        problem text,
        fix text
    )
$$;
COMMENT ON FUNCTION pg_replica.readiness() IS 'findings of the latest readiness checks; no rows if all of them passed';

REVOKE ALL ON FUNCTION pg_replica.readiness() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION pg_replica.readiness() TO pg_monitor;
