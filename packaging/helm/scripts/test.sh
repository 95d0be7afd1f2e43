#!/bin/bash
# "helm test": test.sh WRITE_HOST READ_HOST NODES
set -eu

# expect WHAT HOST QUERY
expect() {
  local answer
  until answer=$(psql -XAtw -h "$2" -c "$3" 2>&1) && [ "$answer" = t ]; do
    ((SECONDS < 120)) || { echo "failed: $1 ($answer)"; exit 1; }
    sleep 2
  done
  echo "ok: $1"
}

PGPASSWORD=$(cat /secrets/password)
export PGPASSWORD PGSSLMODE=require PGCONNECT_TIMEOUT=10
expect "the application can write" "$1" "SELECT txid_current() > 0 AND NOT current_setting('transaction_read_only')::boolean"
expect "the application can read" "$2" "SELECT true"

PGPASSWORD=$(cat /secrets/superuser-password)
export PGUSER=postgres PGDATABASE=postgres
expect "the cluster has $3 members, and its standbys are streaming" "$2" \
  "SELECT count(*) = $3 AND bool_and(role = 'primary' OR state = 'streaming') FROM pg_replica.members()"
[ -z "${CHART_BACKUPS:-}" ] || expect "backups are set up" "$2" "SELECT current_setting('archive_command') LIKE '%pgbackrest%'"
