#!/usr/bin/env bash
# Everything that must be green: lint, format, types, C build without warnings, unit, simulator and integration tests.
# Installs what it needs (Debian packages when root or sudo, npm packages from the lock file).
#   scripts/test.sh            all of it
#   scripts/test.sh --unit     without the tests that start PostgreSQL servers
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

if [ "${1:-}" = --unit ]; then prepare_build; else need_test_programs; prepare_everything; install_all FAULT_INJECTION=1; fi
say "lint, format, layers"
npm run -s lint
say "dependencies: licences, SBOM, known vulnerabilities"
scripts/audit.sh
say "extension: clean build with warnings as errors"
make -s -C extension PG_CONFIG="$PG_CONFIG" clean
make -s -j"$(nproc)" -C extension PG_CONFIG="$PG_CONFIG" COPT=-Werror

# Nothing is downloaded after this point, and the variable would make each of thousands of Node.js processes load all
# root certificates.
unset NODE_EXTRA_CA_CERTS

tests() { find "build/test/$1" -name '*.test.js' | sort; }

# Repeat the failures at the end, because they are hard to find in thousands of lines of TAP.
run_tests() {
  local run=(--test --enable-source-maps "$@") log=build/tests.tap
  if [ -t 1 ]; then node "${run[@]}"; return; fi
  node --test-reporter=tap "${run[@]}" | tee "$log" && return
  say "failed tests (the full output is in $log)"
  grep -A 14 '^ *not ok' "$log" | grep -Ev '^ *(---|duration_ms|failureType)' | sed 's/^ */# /' || true
  tail -n 8 "$log"
  return 1
}

say "unit and simulator tests"
mapfile -t files < <(tests unit)
# By default, the runner leaves one CPU unused.
run_tests --test-concurrency="$(nproc)" "${files[@]}"

# These tests often wait for elections and leases, so three of them can share two CPUs.
integration() { run_tests --test-concurrency="$(($(nproc) + 1))" "$@"; }

if [ "${1:-}" != --unit ]; then
  say "extension: regression tests"
  make -s PG_CONFIG="$PG_CONFIG" installcheck
  say "integration tests (real PostgreSQL servers)"
  # This test reinstalls the extension, so no other server may start while it runs.
  integration build/test/integration/manual/quick-start.test.js
  mapfile -t files < <(tests integration | grep -v /readme.test.js)
  integration "${files[@]}"
fi
