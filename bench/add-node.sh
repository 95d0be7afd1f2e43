#!/usr/bin/env bash
# Measures how long a new node takes to become a voter, compared with plain pg_basebackup of the same server.
#   bench/add-node.sh [--json] [--size-gb N] [--rounds N] [--dir DIR]
# Exit code 0: the target was met; 1: it was missed; 2: it could not be measured.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/../scripts/lib.sh"

# The last line of standard output is the result.
prepare_everything >&2
exec env PG_CONFIG="$PG_CONFIG" node build/bench/clone/add-node.js "$@"
