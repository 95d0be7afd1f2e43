-- Complain if the script is sourced in psql rather than run by ALTER EXTENSION.
\echo Use "ALTER EXTENSION pg_replica UPDATE TO '0.11.0'" to load this file. \quit

-- The function with three arguments stays, because grants and dumps name it. Defaults here would make its calls ambiguous.
CREATE FUNCTION pg_replica.switchover(target text, drain_timeout interval, force boolean, discard_unlogged boolean)
RETURNS text
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT pg_replica._call('failover', json_build_object(
        'target', target, 'planned', true, 'drain_timeout', extract(epoch FROM drain_timeout), 'force', force,
        'warned', discard_unlogged IS TRUE)) #>> '{}'
$$;
COMMENT ON FUNCTION pg_replica.switchover(text, interval, boolean, boolean) IS
    'starts a switchover from a healthy primary, optionally although that empties unlogged tables';
REVOKE ALL ON FUNCTION pg_replica.switchover(text, interval, boolean, boolean) FROM PUBLIC;
