#!/usr/bin/env bash
# Counts the instructions that a backend executes per transaction: stock, with release 0.1.0, and with this build.
#   bench/instructions.sh [--json] [--transactions N] [--only stock,0.1.0,current] [--keep]
# Needs valgrind and a full Git clone. Other load on the machine does not affect the result.
# Exit code 0: at most 1% more than stock; 1: more; 2: it could not be measured.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/../scripts/lib.sh"

plan_program valgrind valgrind
# The last line of standard output is the result.
prepare_everything >&2
exec env PG_CONFIG="$PG_CONFIG" node build/bench/instructions/main.js "$@"
