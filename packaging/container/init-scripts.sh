#!/bin/bash
# Creates POSTGRES_DB and runs /docker-entrypoint-initdb.d on a temporary server, which accepts no TCP connections.
# "pg_replica container-node" starts this for a new database, and discards that unless this script runs to its end.
set -Eeo pipefail

# Scripts that were written for the postgres image, and are sourced, use these two names.
docker_process_sql() {
  PGHOST='' PGHOSTADDR='' psql -X -w -v ON_ERROR_STOP=1 -U "$POSTGRES_USER" -d "${POSTGRES_DB:-postgres}" "$@"
}
# shellcheck disable=SC2034
psql=(docker_process_sql)

run_init_file() {
  echo "running $1"
  case $1 in
    *.sh) if [ -x "$1" ]; then "$1"; else source "$1"; fi ;;
    *.sql) docker_process_sql -f "$1" ;;
    *.sql.gz) gzip -dc "$1" | docker_process_sql ;;
    *.sql.xz) xz -dc "$1" | docker_process_sql ;;
    *.sql.zst) zstd -dc "$1" | docker_process_sql ;;
    *) echo "ignored, because its name ends in neither .sh nor .sql" ;;
  esac
}

# An unreadable directory would look like an empty one.
[ ! -e /docker-entrypoint-initdb.d ] || ls /docker-entrypoint-initdb.d/ >/dev/null
trap 'pg_ctl stop -m immediate &>/dev/null || true' EXIT
pg_ctl start -w -o "-c listen_addresses=''"
docker_process_sql -q -d postgres -v name="$POSTGRES_DB" <<'SQL'
SELECT format('CREATE DATABASE %I', :'name') WHERE NOT EXISTS (SELECT FROM pg_database WHERE datname = :'name') \gexec
SQL
for init_file in /docker-entrypoint-initdb.d/*; do
  [ -e "$init_file" ] || [ -L "$init_file" ] || continue
  run_init_file "$init_file"
done
# The checkpoint after a large import can take longer than pg_ctl waits by default.
pg_ctl stop -w -t 3600 -m fast
