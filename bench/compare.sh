#!/usr/bin/env bash
# Measures pg_replica compare on an idle database, against hashing every row once on each node.
# Also reports the WAL that it writes, and the share of a warm table that stays cached. Uses TLS.
# Then does the same for many small tables, by the CPU time of the nodes.
#   bench/compare.sh [--megabytes N] [--tables N] [--databases N] [--indexes] [--runs N] [--keep]
# Exit code 0: all targets were met; 1: one was missed; 2: it could not be measured.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/../scripts/lib/common.sh"

# The last line of standard output is the result.
prepare_everything >&2
exec env PG_CONFIG="$PG_CONFIG" node build/bench/compare/main.js "$@"
