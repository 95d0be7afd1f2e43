#!/usr/bin/env bash
# Measures a failover with much unsent WAL, compared with streaming and replaying as much. Uses TLS.
#   bench/handover.sh [--megabytes N] [--keep]
# Exit code 0: all targets were met; 1: one was missed; 2: it could not be measured.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/../scripts/lib/common.sh"

# The last line of standard output is the result.
prepare_everything >&2
exec env PG_CONFIG="$PG_CONFIG" node build/bench/handover/main.js "$@"
