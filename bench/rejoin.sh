#!/usr/bin/env bash
# Measures the speed of a re-clone, compared with plain pg_basebackup, how much data a rewind transfers, and the cost of many files.
#   bench/rejoin.sh [--json] [--only size|files] [--files N] [--gigabytes N] [--rounds N] [--max-wal-size SIZE] [--wal-keep-size SIZE] [--dir DIR]
# Exit code 0: all targets were met; 1: one was missed; 2: it could not be measured.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/../scripts/lib/common.sh"

# The last line of standard output is the result.
prepare_build >&2
exec env PG_CONFIG="$PG_CONFIG" node build/bench/clone/rejoin.js "$@"
