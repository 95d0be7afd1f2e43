#!/usr/bin/env bash
# Prints the directory of the official Node.js build that packaging/node.sha256 pins, downloading it if necessary.
#   scripts/fetch-node.sh           download unless it is in the cache
#   scripts/fetch-node.sh --where   only print the directory, which need not exist
# NODEJS_ORG_MIRROR selects a mirror. The checksum is verified wherever the archive comes from.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/lib/messages.sh"

case $(uname -m) in
  x86_64) architecture=x64 ;;
  aarch64) architecture=arm64 ;;
  *) die "no Node.js build is pinned for architecture $(uname -m)" "Install Node.js 26.1 or later, with npm." ;;
esac
read -r expected archive < <(grep -F -- "-linux-$architecture.tar.gz" "$(dirname "${BASH_SOURCE[0]}")/../packaging/node.sha256")
cache=${XDG_CACHE_HOME:-$HOME/.cache}/pg_replica
directory=$cache/${archive%.tar.gz}

if [ "${1:-}" != --where ] && [ ! -d "$directory" ]; then
  mirror=${NODEJS_ORG_MIRROR:-https://nodejs.org/dist}
  url=${mirror%/}/$(cut -d- -f2 <<<"$archive")/$archive
  say "downloading $url"
  mkdir -p "$cache"
  work=$(mktemp -d "$cache/download.XXXXXX")
  trap 'rm -rf "$work"' EXIT
  curl --fail --silent --show-error --location --connect-timeout 20 --speed-time 60 --retry 2 --output "$work/archive" "$url" ||
    die "could not download $url" "Set NODEJS_ORG_MIRROR to a mirror, or use your own Node.js (see docs/setup/packages.md)."
  actual=$(sha256sum <"$work/archive" | cut -d' ' -f1)
  [ "$actual" = "$expected" ] ||
    die "$url has checksum $actual, but $expected was expected" "The file was discarded. Check the mirror and any proxy."
  mkdir "$work/node"
  tar -xzf "$work/archive" -C "$work/node" --strip-components=1 --no-same-owner
  "$work/node/bin/node" --version >/dev/null ||
    die "the official Node.js build does not run on this system" \
      "It needs glibc 2.28, libstdc++ and libatomic. Install those, or your own Node.js 26.1 or later with npm."
  # A concurrent run may have finished first.
  mv -T "$work/node" "$directory" || [ -d "$directory" ]
fi
printf '%s\n' "$directory"
