#!/bin/sh
# Turns the postgres image into pg_replica's: install.sh DIRECTORY_WITH_THE_DEB
set -eu
here=$(dirname "$0")
programs="tini libnss-wrapper pgbackrest haproxy iproute2 ca-certificates"
for package in "$1"/*.deb; do [ -n "$(dpkg-deb --field "$package" Pgbouncer-Version)" ] || programs="$programs pgbouncer"; done
apt-get update
# shellcheck disable=SC2086
DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends $programs "$1"/*.deb
[ ! -e /usr/libexec/pg_replica/pgbouncer ] || ln -s /usr/libexec/pg_replica/pgbouncer /usr/local/bin
rm -rf /var/lib/apt/lists/*
for script in entrypoint init-scripts health pooler; do install -m 755 "$here/$script.sh" "/usr/local/bin/pg_replica-$script"; done
# The entry point, which may run as any user, continues this link into the volume.
ln -sT /var/run/postgresql/credentials /var/lib/pg_replica
