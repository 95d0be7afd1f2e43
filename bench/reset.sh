#!/usr/bin/env bash
# What the guard and reset of sessions cost on the pooled address, beside the same proxy without them.
#   bench/reset.sh [--json] [--pairs N] [--pgbouncer PROGRAM]
# Prepared statements are measured only with PgBouncer 1.21 or later.
# Exit code 0: measured; 2: could not measure.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/../scripts/lib/common.sh"

# The last line of standard output is the result.
prepare_everything >&2
exec node build/bench/reset/main.js --bindir "$("$PG_CONFIG" --bindir)" "$@"
