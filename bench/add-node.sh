#!/usr/bin/env bash
# How long it takes to add a node, until it votes, beside plain pg_basebackup of the same server in the same run.
#   bench/add-node.sh [--json] [--size-gb N] [--rounds N] [--dir DIR]
# Exit code 0: the floor held; 1: it did not; 2: it could not be measured.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/../scripts/lib.sh"

# The last line of standard output is the result.
prepare_everything >&2
exec env PG_CONFIG="$PG_CONFIG" node build/bench/clone/add-node.js "$@"
