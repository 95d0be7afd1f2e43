-- Complain if the script is sourced in psql rather than run by CREATE EXTENSION.
\echo Use "CREATE EXTENSION pg_replica" to load this file. \quit

-- The prefix pg_ is reserved for system schemas.
SET LOCAL allow_system_table_mods = on;
CREATE SCHEMA pg_replica;
SET LOCAL allow_system_table_mods = off;

COMMENT ON SCHEMA pg_replica IS 'consensus-driven failover: status, switchover and fencing';

-- The promotion marker: each new primary records its fencing token, so that a standby or clone can tell whose history it
-- has. It is stored as a function comment because a table would be included in publications of all tables.

CREATE FUNCTION pg_replica._mark(marker text) RETURNS void
AS 'MODULE_PATHNAME', 'pg_replica_mark'
LANGUAGE C STRICT VOLATILE;

CREATE VIEW pg_replica.token AS
SELECT m[1]::bigint AS term,
    m[2]::bigint AS index,
    m[3]::bigint AS parent_term,
    m[4]::bigint AS parent_index,
    m[5] AS node,
    m[6]::timestamptz AS at
FROM pg_catalog.pg_description d,
    regexp_match(d.description, '^token (\d+)[.](\d+) after (?:(\d+)[.](\d+)|none), node (.+), (\S+)$') AS m
WHERE d.objoid = 'pg_replica._mark(text)'::regprocedure
    AND d.classoid = 'pg_catalog.pg_proc'::regclass
    AND d.objsubid = 0
    AND m IS NOT NULL;
COMMENT ON VIEW pg_replica.token IS 'fencing token of the promotion under which this history was last opened';

-- Straight from shared memory: these work without the agent.

CREATE FUNCTION pg_replica.lease(OUT token text, OUT remaining_ms bigint, OUT open boolean, OUT fenced boolean)
RETURNS record
AS 'MODULE_PATHNAME', 'pg_replica_lease'
LANGUAGE C VOLATILE PARALLEL RESTRICTED;
COMMENT ON FUNCTION pg_replica.lease() IS
    'this server''s write lease: its token, how long it lasts, whether it is open, whether this session is fenced';

CREATE FUNCTION pg_replica.startup_generation() RETURNS integer
AS 'MODULE_PATHNAME', 'pg_replica_startup_generation'
LANGUAGE C VOLATILE PARALLEL RESTRICTED;
COMMENT ON FUNCTION pg_replica.startup_generation() IS
    'internal: the newest pg_replica.reload_generation that the startup process has read';

CREATE FUNCTION pg_replica.sync_list_generation() RETURNS integer
AS 'MODULE_PATHNAME', 'pg_replica_sync_list_generation'
LANGUAGE C VOLATILE PARALLEL RESTRICTED;
COMMENT ON FUNCTION pg_replica.sync_list_generation() IS
    'internal: the newest pg_replica.reload_generation that the checkpointer and all walsenders have read';

-- Through the agent.

CREATE FUNCTION pg_replica._call(command text, args json) RETURNS json
AS 'MODULE_PATHNAME', 'pg_replica_call'
LANGUAGE C STRICT VOLATILE PARALLEL RESTRICTED;
COMMENT ON FUNCTION pg_replica._call(text, json) IS 'internal: one request to this node''s agent';

CREATE FUNCTION pg_replica.status()
RETURNS TABLE (
    node_id text,
    role text,
    raft_role text,
    term bigint,
    leader text,
    "primary" text,
    token text,
    timeline integer,
    receive_lsn pg_lsn,
    replay_lsn pg_lsn,
    flush_lsn pg_lsn,
    lag_bytes bigint,
    lag_seconds double precision,
    lease_remaining_ms bigint,
    synchronous text,
    paused boolean,
    waiting_for text,
    version text
)
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT *
    FROM json_to_record(pg_replica._call('status', '{}')) AS r (
        node_id text,
        role text,
        raft_role text,
        term bigint,
        leader text,
        "primary" text,
        token text,
        timeline integer,
        receive_lsn pg_lsn,
        replay_lsn pg_lsn,
        flush_lsn pg_lsn,
        lag_bytes bigint,
        lag_seconds double precision,
        lease_remaining_ms bigint,
        synchronous text,
        paused boolean,
        waiting_for text,
        version text
    )
$$;
COMMENT ON FUNCTION pg_replica.status() IS 'how this node sees itself and the cluster';

CREATE FUNCTION pg_replica.members()
RETURNS TABLE (
    node_id text,
    host text,
    port integer,
    role text,
    raft_role text,
    state text,
    timeline integer,
    lsn pg_lsn,
    lag_bytes bigint,
    sync_state text,
    tags jsonb,
    last_seen timestamptz,
    pending_restart text[],
    version text,
    problem text,
    maintenance_since timestamptz
)
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT *
    FROM json_to_recordset(pg_replica._call('members', '{}')) AS r (
        node_id text,
        host text,
        port integer,
        role text,
        raft_role text,
        state text,
        timeline integer,
        lsn pg_lsn,
        lag_bytes bigint,
        sync_state text,
        tags jsonb,
        last_seen timestamptz,
        pending_restart text[],
        version text,
        problem text,
        maintenance_since timestamptz
    )
$$;
COMMENT ON FUNCTION pg_replica.members() IS 'one row for each member of the cluster';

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

CREATE FUNCTION pg_replica.cluster_role() RETURNS jsonb
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$ SELECT pg_replica._call('clusterRole', '{}')::jsonb $$;
COMMENT ON FUNCTION pg_replica.cluster_role() IS 'whether this is a standby cluster, and to which cluster it has handed over';

CREATE FUNCTION pg_replica.history()
RETURNS TABLE (index bigint, at timestamptz, kind text, token text, node text, lost_bytes bigint, lost_transactions bigint,
    description text)
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT *
    FROM json_to_recordset(pg_replica._call('history', '{}')) AS r (
        index bigint,
        at timestamptz,
        kind text,
        token text,
        node text,
        lost_bytes bigint,
        lost_transactions bigint,
        description text
    )
$$;
COMMENT ON FUNCTION pg_replica.history() IS 'what the cluster has decided, and why';

CREATE VIEW pg_replica.events AS SELECT * FROM pg_replica.history();
COMMENT ON VIEW pg_replica.events IS 'what the cluster has decided, and why, as a view';

CREATE FUNCTION pg_replica.failover(target text DEFAULT NULL, allow_data_loss boolean DEFAULT false) RETURNS text
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT pg_replica._call('failover', json_build_object('target', target, 'allow_data_loss', allow_data_loss)) #>> '{}'
$$;
COMMENT ON FUNCTION pg_replica.failover(text, boolean) IS
    'moves the primary to target, or to the most advanced standby: a switchover when the primary is healthy';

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

CREATE FUNCTION pg_replica.pause() RETURNS text
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$ SELECT pg_replica._call('pause', '{}') #>> '{}' $$;
COMMENT ON FUNCTION pg_replica.pause() IS 'no automatic failover until resume()';

CREATE FUNCTION pg_replica.resume() RETURNS text
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$ SELECT pg_replica._call('resume', '{}') #>> '{}' $$;
COMMENT ON FUNCTION pg_replica.resume() IS 'automatic failover again after pause()';

CREATE FUNCTION pg_replica.maintenance(id text, enabled boolean DEFAULT true) RETURNS text
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$ SELECT pg_replica._call('maintenance', json_build_object('node', id, 'on', enabled)) #>> '{}' $$;
COMMENT ON FUNCTION pg_replica.maintenance(text, boolean) IS
    'takes a standby out for a while: not promoted, not waited for, no alerts; false ends it';

CREATE FUNCTION pg_replica.add_node(dsn text) RETURNS text
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$ SELECT pg_replica._call('add', json_build_object('dsn', dsn)) ->> 'text' $$;
COMMENT ON FUNCTION pg_replica.add_node(text) IS
    'makes the standby server at dsn, which runs with pg_replica and belongs to no cluster, a member of this one';

CREATE FUNCTION pg_replica.remove_node(id text) RETURNS text
LANGUAGE sql VOLATILE PARALLEL RESTRICTED SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$ SELECT pg_replica._call('remove', json_build_object('node', id)) #>> '{}' $$;
COMMENT ON FUNCTION pg_replica.remove_node(text) IS
    'takes a node out of the cluster for good: a dead one, or a standby, which then follows no primary any more';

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

-- pg_monitor may read. Changes require a superuser or an explicit grant.

REVOKE ALL ON ALL FUNCTIONS IN SCHEMA pg_replica FROM PUBLIC;
GRANT USAGE ON SCHEMA pg_replica TO pg_monitor;
GRANT SELECT ON pg_replica.token, pg_replica.events TO pg_monitor;
GRANT EXECUTE ON FUNCTION
    pg_replica.lease(),
    pg_replica.startup_generation(),
    pg_replica.sync_list_generation(),
    pg_replica.status(),
    pg_replica.members(),
    pg_replica.readiness(),
    pg_replica.cluster_role(),
    pg_replica.config_history(),
    pg_replica.history()
TO pg_monitor;
