#!/bin/bash
# Runs "pg_replica backup setup" with these arguments, and again when its Secrets change. The cluster itself takes the backups.
# Only the first pod does this. It is the last to be updated, so by then all pods can reach the repository.
set -u
trap exit TERM
[ "${PG_REPLICA_NODE_ID##*-}" = 0 ] || exec sleep infinity

applied=
while sleep 10; do
  wanted=$(cat /secrets/backup-* 2>/dev/null | sha256sum)
  [ "$wanted" != "$applied" ] && [ -S /var/run/postgresql/.s.pg_replica.5432 ] || continue
  pg_replica backup setup --socket /var/run/postgresql --yes --no-restart --no-wait "$@" && applied=$wanted
done
