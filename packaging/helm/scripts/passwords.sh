#!/bin/bash
# Runs beside the server, and gives the two roles their passwords whenever the Secrets change.
set -u
# With this name, the login runs no triggers of users.
export PGAPPNAME='pg_replica passwords' PGCONNECT_TIMEOUT=10

# A database without a record of its Secrets keeps any password that ALTER ROLE has given it.
# In another namespace, its Secrets are new.
has_new_secrets=false
[ -z "${PG_REPLICA_COPIED_TO:-}${PG_REPLICA_MOVED_TO:-}" ] || has_new_secrets=true

# apply ROLE FILE
apply() {
  PGPASSWORD=$(</secrets/superuser-password) psql -XAtqw -h /var/run/postgresql -U postgres -d postgres -v ON_ERROR_STOP=1 \
    -v role="$1" -v file="/secrets/$2" -v has_new_secrets=$has_new_secrets -f /chart/password.sql 2>&1
}

checked='' reported=''
while sleep 5; do
  # The check is repeated every five minutes, because a restore or a failover can undo a change.
  wanted="$(sha256sum /secrets/*password) $((SECONDS / 300))"
  [ "$wanted" != "$checked" ] && pg_replica-health &>/dev/null || continue
  output=$(apply "$CHART_USER" password; apply postgres superuser-password)
  if [ -z "$output" ]; then checked=$wanted; elif [ "$output" != "$reported" ]; then echo "$output"; fi
  reported=$output
done
