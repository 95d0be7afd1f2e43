#!/bin/bash
# "helm test": test.sh WRITE_HOST READ_HOST NODES
set -eu

# expect WHAT HOST QUERY: the query returns true, or says what is wrong.
expect() {
  local answer
  until answer=$(psql -XAtw -h "$2" -c "$3" 2>&1) && [ "$answer" = t ]; do
    ((SECONDS < 120)) || { echo "failed: $1 ($answer)"; exit 1; }
    sleep 2
  done
  echo "ok: $1"
}

PGPASSWORD=$(cat /secrets/password)
export PGPASSWORD PGSSLMODE=verify-ca PGSSLROOTCERT=/ca/ca.crt PGCONNECT_TIMEOUT=10
# With a CA file, "require" checks the issuer. Only a generated certificate is sure to name the Services.
expect_pooled() { PGSSLMODE=${CHART_POOLED_SSLMODE:-require} PGSSLROOTCERT=/ca/pooler.crt expect "$@"; }

can_write="SELECT txid_current() > 0 AND NOT current_setting('transaction_read_only')::boolean"
expect_pooled "the application can write" "$1" "$can_write"
expect "the application can read" "$2" "SELECT true"
if [ -n "${CHART_PROXY:-}" ]; then
  PGPORT=5000 expect "the primary address accepts writes" "$CHART_PROXY" "$can_write"
  PGPORT=6432 expect_pooled "the pooled address accepts writes" "$CHART_PROXY" "$can_write"
  PGPORT=5001 expect "the read address answers" "$CHART_PROXY" "SELECT true"
fi

PGPASSWORD=$(cat /secrets/superuser-password)
export PGUSER=postgres PGDATABASE=postgres PGOPTIONS='-c search_path=pg_catalog'
expect "the cluster has $3 members, and its standbys are streaming" "$2" \
  "SELECT count(*) = $3 AND bool_and(role = 'primary' OR state = 'streaming') FROM pg_replica.members()"
[ -z "${CHART_BACKUPS:-}" ] || expect "backups are set up" "$2" "SELECT current_setting('archive_command') LIKE '%pgbackrest%'"

# These report what an upgrade or a rollback has declared, but a restart of the pods could not bring about.
[ ! -s /chart/idle-pods ] || { echo "failed: no pod is idle (idlePods lists $(</chart/idle-pods))"; exit 1; }
expect "no restart is pending" "$2" "SELECT CASE WHEN bool_or(pending_restart <> '{}')
  THEN 'run \"pg_replica restart --rolling --pending\"' ELSE 't' END FROM pg_replica.members()"
expect "the durability mode is as configured" "$2" "SELECT CASE WHEN synchronous = wanted THEN 't'
  ELSE format('run \"pg_replica config set pg_replica.synchronous=%s\"', wanted) END
  FROM pg_replica.status(), current_setting('pg_replica.synchronous') AS wanted"
# pg_replica itself extends or replaces the three that are left out.
for ((at = 0; at < $3; at++)); do
  expect "nothing overrides the parameters of $1-$at" "$1-$at.$1-nodes" "
    SELECT coalesce(string_agg(format('%s is set in %s', own.name, later.sourcefile), ', '), 't')
    FROM pg_file_settings own JOIN pg_file_settings later ON lower(later.name) = lower(own.name) AND later.seqno > own.seqno
    WHERE own.sourcefile LIKE '%/arguments.conf' AND later.applied AND later.setting <> own.setting
      AND own.name NOT IN ('archive_mode', 'archive_command', 'shared_preload_libraries')"
done
