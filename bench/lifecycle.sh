#!/usr/bin/env bash
# Major upgrades and restores of real clusters, with fsync on, beside the stock tools.
#   bench/lifecycle.sh [--json] [--only PART,...] [--sizes MB,...] [--pairs FROM:TO,...] [--tables N [--databases N]] [--kills] [--keep]
# Exit code 0: within budget; 1: over budget; 2: it could not be measured.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/../scripts/lib/common.sh"

# The last line of standard output is the result.
{
  need_test_programs
  prepare_everything
  scripts/servers.sh
} >&2
PATH=$PATH:/usr/sbin PG_CONFIG=$PG_CONFIG exec node build/bench/lifecycle/main.js "$@"
