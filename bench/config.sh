#!/usr/bin/env bash
# Time from "pg_replica config set" until a reloadable parameter is in force on every node.
#   bench/config.sh [--json] [--nodes N] [--rounds N]
# Exit status 0: the median is within 1 s; 1: it is not; 2: it could not be measured.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/../scripts/lib.sh"

# The last line of standard output is the result.
prepare_everything >&2
exec node build/bench/config/config.js --bindir "$("$PG_CONFIG" --bindir)" "$@"
