#!/usr/bin/env bash
# Makes a Debian package of what `make` has built, for the server of PG_CONFIG: packaging/debian/build.sh [DIRECTORY]
# (default: dist). Needs dpkg-deb, and no network. Install it with: apt install ./postgresql-15-pg-replica_..._amd64.deb
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
target=${1:-dist}
pg_config=${PG_CONFIG:-pg_config}
major=$("$pg_config" --version | sed -E 's/^PostgreSQL ([0-9]+).*/\1/')
version=$(sed -nE 's/^  "version": "([^"]+)",$/\1/p' package.json)
architecture=$(dpkg --print-architecture)
name=postgresql-$major-pg-replica
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
umask 022
chmod 755 "$root"

make -s install DESTDIR="$root" PG_CONFIG="$pg_config" >/dev/null
install -d "$root/DEBIAN" "$root/lib/systemd/system" "$root/usr/share/doc/$name/examples"
bindir=$("$pg_config" --bindir)
sed "s|/usr/lib/postgresql/15/bin|$bindir|g" packaging/systemd/pg_replica.service > "$root/lib/systemd/system/pg_replica.service"
cp -r packaging/systemd packaging/haproxy packaging/grafana packaging/hooks "$root/usr/share/doc/$name/examples/"
cp LICENSE "$root/usr/share/doc/$name/copyright"
gzip -9n < CHANGELOG.md > "$root/usr/share/doc/$name/changelog.gz"
cp -r README.md CONTRIBUTING.md SECURITY.md docs "$root/usr/share/doc/$name/"

cat > "$root/DEBIAN/control" <<CONTROL
Package: $name
Version: $version
Architecture: $architecture
Maintainer: the pg_replica authors <pg_replica@localhost>
Section: database
Priority: optional
Depends: postgresql-$major, nodejs (>= 20), libc6, libpq5
Suggests: haproxy
Installed-Size: $(du -sk --exclude=DEBIAN "$root" | cut -f1)
Description: consensus-driven failover for PostgreSQL $major
 A set of ordinary PostgreSQL servers becomes a cluster that elects its own
 primary, fails over, fences the old primary and heals itself. The nodes agree
 among themselves by Raft: no etcd, no Consul.
CONTROL
(cd "$root" && find . -path ./DEBIAN -prune -o -type f -printf '%P\0' | sort -z | xargs -0 md5sum) > "$root/DEBIAN/md5sums"
mkdir -p "$target"
dpkg-deb --root-owner-group --build "$root" "$target/${name}_${version}_$architecture.deb" >/dev/null
echo "$target/${name}_${version}_$architecture.deb"
