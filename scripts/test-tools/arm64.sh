#!/usr/bin/env bash
# Unpacks Debian's PostgreSQL for ARM64 into the tests' cache, installs the extension into it, and prints its pg_config.
#   scripts/test-tools/arm64.sh --where   only prints that path, which need not exist
# Each program is replaced by a script that runs it in QEMU's user mode, so the kernel needs no binfmt_misc.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/../lib/common.sh"
source scripts/lib/private-apt.sh

choose_postgres
root=$test_cache/arm64-$pg_major
programs=$root/usr/lib/postgresql/$pg_major/bin
if [ "${1:-}" = --where ]; then echo "$programs/pg_config"; exit; fi
have apt-get || die "this script needs apt" "Run it on Debian."
plan_debian_packages gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user
install_planned

umask 022
mkdir -p "$test_cache"
work=$(mktemp -d "$test_cache/partial.XXXXXX")
trap 'rm -rf "$work"' EXIT

emulate() {
  mv "$1" "$1.arm64"
  # shellcheck disable=SC2016
  printf '#!/bin/sh\nexec qemu-aarch64 -L %q -0 "$0" %q "$@"\n' "$root" "$root${1#"$work/root"}.arm64" >"$1"
  chmod 755 "$1"
}

if [ ! -d "$root" ]; then
  say "unpacking PostgreSQL $pg_major for ARM64 into $root" >&2
  apt_architecture=arm64
  fetch_lists "$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)"
  private_apt get -qq --download-only --no-install-recommends install "postgresql-$pg_major" libpq-dev libkrb5-dev >&2
  (cd "$work/cache/archives" && private_apt get -qq download "postgresql-server-dev-$pg_major" >&2)
  for archive in "$work"/cache/archives/*.deb; do dpkg-deb --extract "$archive" "$work/root"; done
  for program in "$work/root${programs#"$root"}"/*; do emulate "$program"; done
  mv -T "$work/root" "$root"
fi

say "building the extension for ARM64" >&2
git ls-files -z --cached --others --exclude-standard extension | xargs -0 cp --parents -t "$work"
make -s -j"$(nproc)" -C "$work/extension" PG_CONFIG="$programs/pg_config" with_llvm=no CC=aarch64-linux-gnu-gcc \
  PG_CPPFLAGS="-I. -idirafter $root/usr/include -idirafter $root/usr/include/aarch64-linux-gnu" LDFLAGS= SCRIPTS_built= install >&2
# The library starts no agent without these files, although the tests supply their own.
make -s PG_CONFIG="$programs/pg_config" install-agent >&2
echo "$programs/pg_config"
