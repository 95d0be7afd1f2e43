#!/usr/bin/env bash
# Times setup --join, restart, backup setup, secure and the move from Patroni, beside PostgreSQL's own tools. Needs root.
#   bench/commands.sh [--json] [--only join,restart,backup,secure,move,pause] [--databases N]
# Exit code 0: all targets were met; 1: one was missed; 2: it could not be measured.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/../scripts/lib/common.sh"

# The last line of standard output is the result.
prepare_everything >&2
if [[ $* != *--only* || $* = *move* || $* = *pause* ]]; then scripts/debian-programs.sh patroni >&2; fi
exec env PG_CONFIG="$PG_CONFIG" node build/bench/commands/main.js "$@"
