#!/usr/bin/env bash
# Builds pg_replica and installs it into this machine's PostgreSQL, or the one that PG_CONFIG names.
# On Debian, it first installs any missing prerequisites, using sudo if necessary.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

case ${1:-} in
  "") ;;
  -h | --help) usage scripts/install.sh; exit ;;
  *) die "unrecognized argument \"$1\"" "Try scripts/install.sh --help." ;;
esac
prepare_everything
say "installed $("$PG_CONFIG" --bindir)/pg_replica; add its directory to your PATH"
