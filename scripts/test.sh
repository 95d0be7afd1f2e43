#!/usr/bin/env bash
# The quick tier of the tests: lint, types, unit tests, the simulator, and the main paths on real servers.
# Installs what it needs (Debian packages when root or sudo, npm packages from the lock file).
#   scripts/test.sh              all of it
#   scripts/test.sh --unit       without the tests that start PostgreSQL servers
#   scripts/test.sh --no-skips   fail if a test cannot run on this machine
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

servers=true options=()
for argument; do
  case $argument in
    --unit) servers=false options+=(test/unit) ;;
    --no-skips) options+=(--no-skips) ;;
    *) die "unknown option $argument" "Use --unit or --no-skips." ;;
  esac
done

need_quick_test_programs
if "$servers"; then prepare_everything; install_all FAULT_INJECTION=1; else prepare_build; fi
say "lint, format, layers"
npm run -s lint
if "$servers"; then
  say "extension: regression tests"
  make -s PG_CONFIG="$PG_CONFIG" installcheck
fi
say "tests of the quick tier"
run_tests --tier quick "${options[@]}"
say "the quick tier passed in $((SECONDS / 60)) min $((SECONDS % 60)) s"
