#!/usr/bin/env bash
# Installs rclone, whose "serve s3" is the S3 service of the backup tests, and prints the program's path.
#   scripts/rclone.sh --where   only prints the path, which need not exist
# Debian 12's version lacks that command, so this is conda-forge's build. It is kept in the tests' cache directory.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

prefix=$test_cache/rclone
if [ "${1:-}" != --where ] && [ ! -e "$prefix/.ready" ]; then
  have micromamba || die "micromamba is needed to install rclone" "Install it (https://mamba.readthedocs.io/)."
  say "installing rclone into $prefix" >&2
  rm -rf "$prefix"
  (umask 022 && micromamba create --quiet --yes --override-channels --channel conda-forge --prefix "$prefix" 'rclone>=1.65' >&2)
  touch "$prefix/.ready"
fi
echo "$prefix/bin/rclone"
