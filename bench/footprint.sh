#!/usr/bin/env bash
# Measures the CPU time and memory of the agent and its server-side work, on a primary and a standby, idle and loaded.
#   bench/footprint.sh [--json] [--nodes N] [--seconds N]
# Exit code 0: the idle agent stays under its limits; 1: it does not; 2: it could not be measured.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/../scripts/lib.sh"

# The last line of standard output is the result.
prepare_everything >&2
exec node build/bench/resources/footprint.js --bindir "$("$PG_CONFIG" --bindir)" "$@"
