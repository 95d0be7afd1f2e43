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
make -s -C extension PG_CONFIG="$PG_CONFIG" COPT=-Werror

# Nothing is fetched from here on, and with it each of some thousand starts of Node.js would read all root certificates.
unset NODE_EXTRA_CA_CERTS

tests() { find "build/test/$1" -name '*.test.js' | sort; }

# Nobody finds a failure in thousands of lines of TAP: each is shown again at the end, as the runner does it on a terminal.
run_tests() {
  local run=(--test --enable-source-maps "$@") log=build/tests.tap
  if [ -t 1 ]; then node "${run[@]}"; return; fi
  node --test-reporter=tap "${run[@]}" | tee "$log" && return
  say "what failed (all of it is in $log)"
  grep -A 14 '^ *not ok' "$log" | grep -Ev '^ *(---|duration_ms|failureType)' | sed 's/^ */# /' || true
  tail -n 8 "$log"
  return 1
}

say "unit and simulator tests"
mapfile -t files < <(tests unit)
# Left to itself the runner keeps one processor free.
run_tests --test-concurrency="$(nproc)" "${files[@]}"

# They wait for elections and leases, too: a third one uses what two leave of two processors.
integration() { run_tests --test-concurrency="$(($(nproc) + 1))" "$@"; }

if [ "${1:-}" != --unit ]; then
  say "extension: regression tests"
  make -s PG_CONFIG="$PG_CONFIG" installcheck
  say "integration tests (real PostgreSQL servers)"
  # Installs anew, so that no server may start meanwhile.
  integration build/test/integration/readme.test.js
  # The short ones last, so that nobody waits for one that is long.
  mapfile -t files < <(for part in prepare bad-input cluster postgres packaging lab extension; do tests "integration/$part"; done)
  integration "${files[@]}"
fi
