#!/bin/sh
# Run by the .deb and .rpm packages: "register add" after an installation or upgrade, "register remove" before a removal.
#
# Packages for several PostgreSQL versions must coexist for pg_upgrade, so none of them can own the command in /usr/bin,
# the manual page, the completions or the units. The first one installed provides these until it is removed.
# The package for an application's host has no units, and provides the command only while no server's package does.
# An installation or upgrade starts and restarts nothing.
set -eu
bindir="@BINDIR@"
share="@AGENT_DIR@"
unit_dir=/usr/lib/systemd/system
units="@UNITS@"
pgbouncer="@PKGLIBDIR@/pg_replica_pgbouncer/pgbouncer"
pgbouncer_version="@PGBOUNCER_VERSION@"
marker="# Copied from $share and replaced at each upgrade. Use \"systemctl edit\" to make changes."
version=${bindir%/bin}
listing=/etc/postgresql/${version##*/}/pg_replica/postgresql.conf
umask 022

has_systemd() { [ -d /run/systemd/system ]; }

provides_unit() { [ "$(head -n 1 "$unit_dir/$1" 2>/dev/null)" = "$marker" ]; }

remove_pgbouncer() {
  if update-alternatives --display pg_replica-pgbouncer >/dev/null 2>&1; then
    update-alternatives --remove pg_replica-pgbouncer "$pgbouncer"
  fi
}

# Of several packages, the one with the newest PgBouncer provides it. Version 1.26.2 has the priority 12602.
add_pgbouncer() {
  if [ -z "$pgbouncer_version" ]; then remove_pgbouncer; return; fi
  mkdir -p /usr/libexec/pg_replica
  update-alternatives --install /usr/libexec/pg_replica/pgbouncer pg_replica-pgbouncer "$pgbouncer" \
    "$(echo "$pgbouncer_version" | { IFS=. read -r major minor patch; echo $((major * 10000 + minor * 100 + patch)); })"
}

add() {
  mkdir -p "$unit_dir" /usr/share/man/man1 /usr/share/bash-completion/completions "@ZSH_DIR@" /usr/share/fish/vendor_completions.d
  update-alternatives --install /usr/bin/pg_replica pg_replica "$bindir/pg_replica" @PRIORITY@ \
    --slave /usr/share/man/man1/pg_replica.1.gz pg_replica.1.gz "$share/pg_replica.1.gz" \
    --slave /usr/share/bash-completion/completions/pg_replica pg_replica.bash "$share/completion.bash" \
    --slave "@ZSH_DIR@/_pg_replica" pg_replica.zsh "$share/completion.zsh" \
    --slave /usr/share/fish/vendor_completions.d/pg_replica.fish pg_replica.fish "$share/completion.fish"
  add_pgbouncer
  # Commands only start more slowly without this cache.
  "$bindir/pg_replica" --write-code-cache || true
  # A proxy's units may run commands of an earlier release, or an older PgBouncer.
  "$bindir/pg_replica" proxy migrate || echo "Run \"pg_replica proxy setup\" to repair the proxies' units." >&2
  # The units are copies, because "systemctl enable" would resolve a link and bind the service to this package.
  for unit in $units; do
    if [ -e "$unit_dir/$unit" ] && ! provides_unit "$unit"; then continue; fi
    { echo "$marker"; cat "$share/$unit"; } >"$unit_dir/.$unit"
    mv "$unit_dir/.$unit" "$unit_dir/$unit"
  done
  if [ ! -e "$listing" ]; then rename_listing "$listing.unlisted" "$listing"; fi
}

# A service cannot survive the removal of its programs, so stop it cleanly while its unit still exists.
stop_if_ours() {
  pid=$(systemctl show --property MainPID --value "$1") || return 0
  if grep -qsF -e "$bindir/" -e "$share/" "/proc/$pid/cmdline" || [ ! -e /usr/bin/pg_replica ]; then
    if [ "$(systemctl show --property ActiveState --value "$1")" != inactive ]; then systemctl stop "$1"; fi
  fi
}

# A purge of PostgreSQL's package, which can only follow the removal of this one, drops every cluster that Debian lists.
# The node's entry therefore has another name while this package is not installed.
# The directory belongs to postgres, so root neither reads nor renames the file.
rename_listing() {
  [ -f "$1" ] || return 0
  if runuser -u postgres -- grep -qs "^# Written by pg_replica for pg_lsclusters" "$1"; then runuser -u postgres -- mv -f "$1" "$2" || true; fi
}

# The proxies' units run the common command. A controller changes to the remaining package's without ending a session.
# If no package remains, the units could only fail, over and over.
release_proxies() {
  for controller in /etc/systemd/system/pg_replica-pgbouncer-*-follow.service; do
    grep -qsF /usr/bin/pg_replica "$controller" || continue
    port=${controller%-follow.service}
    port=${port##*-}
    if [ -e /usr/bin/pg_replica ]; then
      if has_systemd; then systemctl try-restart "${controller##*/}" || true; fi
      continue
    fi
    for unit in "pg_replica-haproxy-$port" "pg_replica-pgbouncer-$port" "pg_replica-pgbouncer-$port-follow"; do
      [ -e "/etc/systemd/system/$unit.service" ] || continue
      if has_systemd; then systemctl stop "$unit" || true; fi
      systemctl --quiet disable "$unit" || true
    done
    echo "Disabled the proxies on port $port. After installing pg_replica again, run \"pg_replica proxy setup\"."
  done
}

remove() {
  rename_listing "$listing" "$listing.unlisted"
  rm -f "$share/launcher.cache"
  update-alternatives --remove pg_replica "$bindir/pg_replica"
  remove_pgbouncer
  for unit in $units; do
    if has_systemd; then stop_if_ours "$unit"; fi
    if provides_unit "$unit"; then rm "$unit_dir/$unit"; fi
  done
  if successor=$(readlink -e /etc/alternatives/pg_replica); then
    "${successor%/bin/pg_replica}/lib/pg_replica_register" add
  fi
  release_proxies
}

case ${1:-} in
  add) add ;;
  remove) remove ;;
  *) echo "usage: $0 add|remove" >&2; exit 2 ;;
esac
if has_systemd; then systemctl daemon-reload || true; fi
