#!/bin/sh
# Turns the postgres image into pg_replica's: install.sh DIRECTORY_WITH_THE_DEB
set -eu
here=$(dirname "$0")
programs="tini libnss-wrapper pgbackrest pgbouncer haproxy iproute2 ca-certificates"
apt-get update
# shellcheck disable=SC2086
DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends $programs "$1"/*.deb
rm -rf /var/lib/apt/lists/*
for script in entrypoint init-scripts health pooler; do install -m 755 "$here/$script.sh" "/usr/local/bin/pg_replica-$script"; done
# The entry point, which may run as any user, continues this link into the volume.
ln -sT /var/run/postgresql/credentials /var/lib/pg_replica
