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

-- Apart from config_history(), these run as the caller, and pg_replica._call() requires a superuser for them.

CREATE FUNCTION pg_replica.config(version integer DEFAULT NULL) RETURNS jsonb
LANGUAGE sql VOLATILE PARALLEL RESTRICTED
SET search_path = pg_catalog, pg_temp
AS $$ SELECT pg_replica._call('configGet', json_build_object('version', version))::jsonb -> 'document' $$;
COMMENT ON FUNCTION pg_replica.config(integer) IS 'the cluster configuration, or an earlier version of it';

CREATE FUNCTION pg_replica.config_apply(document jsonb, dry_run boolean DEFAULT false, if_version integer DEFAULT NULL)
RETURNS jsonb
LANGUAGE sql VOLATILE PARALLEL RESTRICTED
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT pg_replica._call('configChange', json_build_object('document', document, 'dry_run', dry_run, 'base', if_version))::jsonb
$$;
COMMENT ON FUNCTION pg_replica.config_apply(jsonb, boolean, integer) IS 'replaces the cluster configuration';

CREATE FUNCTION pg_replica.config_patch(patch jsonb, dry_run boolean DEFAULT false, if_version integer DEFAULT NULL)
RETURNS jsonb
LANGUAGE sql VOLATILE PARALLEL RESTRICTED
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT pg_replica._call('configChange', json_build_object('patch', patch, 'dry_run', dry_run, 'base', if_version))::jsonb
$$;
COMMENT ON FUNCTION pg_replica.config_patch(jsonb, boolean, integer) IS
    'merges a patch into the cluster configuration; null removes an entry';

CREATE FUNCTION pg_replica.config_set(name text, value text, node text DEFAULT NULL, dry_run boolean DEFAULT false)
RETURNS jsonb
LANGUAGE sql VOLATILE PARALLEL RESTRICTED
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT pg_replica.config_patch(
        CASE WHEN node IS NULL THEN jsonb_build_object('postgresql', section)
             ELSE jsonb_build_object('nodes', jsonb_build_object(node, section)) END,
        dry_run)
    FROM jsonb_build_object('parameters', jsonb_build_object(name, value)) AS section
$$;
COMMENT ON FUNCTION pg_replica.config_set(text, text, text, boolean) IS 'sets a parameter on every node, or on one';

CREATE FUNCTION pg_replica.config_unset(name text, node text DEFAULT NULL, dry_run boolean DEFAULT false) RETURNS jsonb
LANGUAGE sql VOLATILE PARALLEL RESTRICTED
SET search_path = pg_catalog, pg_temp
AS $$ SELECT pg_replica.config_set(name, NULL, node, dry_run) $$;
COMMENT ON FUNCTION pg_replica.config_unset(text, text, boolean) IS 'removes a parameter from the cluster configuration';

CREATE FUNCTION pg_replica.config_rollback(version integer DEFAULT NULL, dry_run boolean DEFAULT false) RETURNS jsonb
LANGUAGE sql VOLATILE PARALLEL RESTRICTED
SET search_path = pg_catalog, pg_temp
AS $$ SELECT pg_replica._call('configChange', json_build_object('rollback', version, 'dry_run', dry_run))::jsonb $$;
COMMENT ON FUNCTION pg_replica.config_rollback(integer, boolean) IS
    'restores an earlier version of the cluster configuration, by default the previous one';

CREATE FUNCTION pg_replica.config_history() RETURNS TABLE (version integer, at timestamptz, node text, summary text)
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT *
    FROM json_to_recordset(pg_replica._call('revisions', '{}')) AS r (version integer, at timestamptz, node text, summary text)
$$;
COMMENT ON FUNCTION pg_replica.config_history() IS 'the versions of the cluster configuration, without any values';

REVOKE ALL ON FUNCTION
    pg_replica.config, pg_replica.config_apply, pg_replica.config_patch, pg_replica.config_set, pg_replica.config_unset,
    pg_replica.config_rollback, pg_replica.config_history
FROM PUBLIC;
GRANT EXECUTE ON FUNCTION pg_replica.config_history() TO pg_monitor;

CREATE FUNCTION pg_replica.cluster_role() RETURNS jsonb
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$ SELECT pg_replica._call('clusterRole', '{}')::jsonb $$;
COMMENT ON FUNCTION pg_replica.cluster_role() IS 'whether this is a standby cluster, and to which cluster it has handed over';
REVOKE ALL ON FUNCTION pg_replica.cluster_role() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION pg_replica.cluster_role() TO pg_monitor;
