-- Complain if the script is sourced in psql rather than run by ALTER EXTENSION.
\echo Use "ALTER EXTENSION pg_replica UPDATE TO '0.3.0'" to load this file. \quit

-- Existing objects are left alone, so grants and dependent views survive the update.

CREATE FUNCTION pg_replica.switchover(target text DEFAULT NULL, drain_timeout interval DEFAULT NULL, force boolean DEFAULT false)
RETURNS text
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT pg_replica._call('failover', json_build_object(
        'target', target, 'planned', true, 'drain_timeout', extract(epoch FROM drain_timeout), 'force', force)) #>> '{}'
$$;
COMMENT ON FUNCTION pg_replica.switchover(text, interval, boolean) IS
    'starts a switchover from a healthy primary, optionally letting running transactions finish';
REVOKE ALL ON FUNCTION pg_replica.switchover(text, interval, boolean) FROM PUBLIC;

CREATE PROCEDURE pg_replica.wait_for_switchover(target text DEFAULT NULL)
AS 'MODULE_PATHNAME', 'pg_replica_wait_for_switchover' LANGUAGE C;
COMMENT ON PROCEDURE pg_replica.wait_for_switchover(text) IS
    'waits until the new primary accepts writes; fails if the switchover is canceled';
REVOKE ALL ON PROCEDURE pg_replica.wait_for_switchover(text) FROM PUBLIC;
GRANT EXECUTE ON PROCEDURE pg_replica.wait_for_switchover(text) TO pg_monitor;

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
