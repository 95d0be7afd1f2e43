#!/usr/bin/env bash
# Measures the cold cache and the lost autovacuum counters after a rolling restart, without and with the manual's hook.
# TMPDIR must be on a real disk.
#   bench/promotion.sh [--rounds N] [--keep]
# Exit code 0: it was measured; 2: it could not be measured.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/../scripts/lib/common.sh"

# The last line of standard output is the result.
prepare_everything >&2
exec env PG_CONFIG="$PG_CONFIG" node build/bench/promotion/main.js "$@"
