#!/usr/bin/env bash
# What quorum mode costs: pgbench in both modes on one cluster, at several round-trip times between the nodes.
#   bench/modes.sh [--json] [--pairs N] [--seconds N]
# Exit code 0: measured; 2: it could not be measured.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/../scripts/lib/common.sh"

# The last line of standard output is the result.
prepare_everything >&2
exec node build/bench/throughput/modes.js --bindir "$("$PG_CONFIG" --bindir)" "$@"
