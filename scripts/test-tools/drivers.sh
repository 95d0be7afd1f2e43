#!/usr/bin/env bash
# Installs the drivers of docs/setup/clients.md from Debian and npm, and prints the directory that has those from npm.
#   scripts/test-tools/drivers.sh
#   scripts/test-tools/drivers.sh --where   only prints the directory, which need not exist
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/../lib/common.sh"

directory=$test_cache/drivers
npm_packages=(pg@8.23.1 postgres@4.4.0 postgres-3@npm:postgres@3.4.12)

case ${1:-} in
  "") ;;
  --where) echo "$directory"; exit ;;
  -h | --help) usage "${BASH_SOURCE[0]}"; exit ;;
  *) die "unknown argument \"$1\"" "Run scripts/test-tools/drivers.sh --help." ;;
esac

plan_program javac default-jdk-headless
plan_program go golang-go
plan_debian_packages libpostgresql-jdbc-java libhikaricp-java ruby ruby-activerecord ruby-pg \
  golang-github-lib-pq-dev golang-github-jackc-pgx-v4-dev \
  python3-{asyncpg,dj-database-url,django,psycopg,psycopg2,sqlalchemy}
need_node >&2

if [ "$(cat "$directory/.ready" 2>/dev/null)" != "${npm_packages[*]}" ]; then
  umask 022
  mkdir -p "$directory"
  npm install --prefix "$directory" --ignore-scripts --no-audit --no-fund --loglevel=error "${npm_packages[@]}" >&2
  echo "${npm_packages[*]}" >"$directory/.ready"
fi
# Compiling these takes longer than all the examples together, so the tests find them in the cache.
GO111MODULE=off GOPATH=/usr/share/gocode GOCACHE=$directory/go-build go build github.com/lib/pq github.com/jackc/pgx/v4/stdlib >&2
echo "$directory"
