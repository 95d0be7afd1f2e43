#!/usr/bin/env bash
# How fast a node is copied again, beside plain pg_basebackup in the same run, and how much a rewind moves.
#   bench/rejoin.sh [--json] [--gigabytes N] [--rounds N] [--max-wal-size SIZE] [--wal-keep-size SIZE] [--dir DIR]
# Exit code 0: every floor held; 1: one did not; 2: it could not be measured.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/../scripts/lib.sh"

# The last line of standard output is the result.
prepare_build >&2
exec env PG_CONFIG="$PG_CONFIG" node build/bench/clone/rejoin.js "$@"
