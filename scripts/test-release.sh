#!/usr/bin/env bash
# The release tier of the tests: all that scripts/test.sh leaves out, on PostgreSQL 13 to 19. Installs what it needs.
#   scripts/test-release.sh                      all of it
#   scripts/test-release.sh --common             only what CI always runs, which includes the models
#   scripts/test-release.sh --share N            only one share of the rest
#   scripts/test-release.sh --common --share N   both, as in .ci/run
# All arguments are passed to "npm run tests", so a file or folder narrows the choice.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/lib/common.sh"

case " $* " in
  *" --common "*) has_common=true ;;
  *" --share"[\ =]*) has_common=false ;;
  *) has_common=true ;;
esac

check_common() {
  local models checker major pg_config
  say "dependencies: licences, SBOM, known vulnerabilities"
  scripts/audit.sh
  # The model checker uses only one core, so the steps below run beside it.
  exec {models}< <(npm run -s model 2>&1)
  checker=$!
  install_test_servers
  for major in $(seq "$oldest_postgres" "$newest_postgres"); do
    pg_config=$(scripts/servers.sh --where "$major")
    [ "$major" != "$pg_major" ] && [ -e "$pg_config" ] || continue
    say "extension: regression tests on PostgreSQL $major"
    make -s -C "build/servers/$major" PG_CONFIG="$pg_config" installcheck
  done
  say "models of the protocol"
  cat <&"$models"
  exec {models}<&-
  wait "$checker"
}

install_test_servers() {
  scripts/servers.sh
  fetch_test_programs
}

need_test_programs
plan_program spin spin
prepare_everything
# A wrong argument must not cost the minutes of the steps below.
npm run -s tests -- --tier release --list "$@" >/dev/null
install_all FAULT_INJECTION=1
if "$has_common"; then check_common; else install_test_servers; fi
what="the release tier${*:+ ($*)}"
say "tests of $what"
run_tests --tier release "$@"
say "$what passed in $((SECONDS / 60)) min $((SECONDS % 60)) s"
