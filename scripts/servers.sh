#!/usr/bin/env bash
# Installs the PostgreSQL versions that the tests use besides this machine's own, and the current build into each.
#   scripts/servers.sh             every version from 13 to 18
#   scripts/servers.sh MAJOR...    only these
#   scripts/servers.sh --where MAJOR   prints the path of a version's pg_config, which need not exist
# The servers are conda-forge's builds, so this needs micromamba. They are kept in the tests' cache directory.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

prefix_of() { echo "$test_cache/postgresql-$1"; }

fetch_server() {
  local prefix flag
  prefix=$(prefix_of "$1")
  [ ! -e "$prefix/.ready" ] || return 0
  have micromamba || die "micromamba is needed to install PostgreSQL $1" \
    "Install it (https://mamba.readthedocs.io/), or test one version with: npm run tests -- --postgres $pg_major"
  say "installing PostgreSQL $1 into $prefix"
  rm -rf "$prefix"
  (umask 022 && micromamba create --quiet --yes --override-channels --channel conda-forge --prefix "$prefix" "postgresql=$1" >&2)
  # These builds expect conda's own compiler and C library headers.
  local makefile
  makefile=$(dirname "$("$prefix/bin/pg_config" --pgxs)")/../Makefile.global
  for flag in $(grep '^CFLAGS =' "$makefile" | grep -oE ' -W[a-z][^ ,]+'); do
    "${CC:-gcc}" "$flag" -fsyntax-only -x c - <<<'int n;' 2>/dev/null || sed -i "s/ $flag\\b//g" "$makefile"
  done
  [ -e /usr/include/xlocale.h ] || echo '#include <locale.h>' >"$prefix/include/xlocale.h"
  touch "$prefix/.ready"
}

# Each version is compiled in a copy of the sources, so that it keeps its own object files.
install_build() {
  local tree=build/servers/$1 pg_config
  pg_config=$(prefix_of "$1")/bin/pg_config
  mkdir -p "$tree"
  cp -Rpu --parents Makefile dist/{pg_replica.mjs,launcher.cjs,agent} extension/{Makefile,*.[ch],*/*.[ch],pg_replica.control,pg_replica.sh,regress,sql} "$tree"
  local make=(make -s -j"$(nproc)" -C "$tree" PG_CONFIG="$pg_config" CC="${CC:-gcc}")
  [ "$("${make[@]}" build-id)" != "$("${make[@]}" FAULT_INJECTION=1 installed-build-id)" ] || return 0
  say "installing pg_replica for PostgreSQL $1"
  "${make[@]}" install >/dev/null
  # The build ID comes last, so that an interrupted installation is repeated.
  "${make[@]}" FAULT_INJECTION=1 install-extension >/dev/null
  "${make[@]}" FAULT_INJECTION=1 install-fault-injection-id
}

if [ "${1:-}" = --where ]; then
  check_major "${2:-}"
  echo "$(prefix_of "$2")/bin/pg_config"
  exit
fi

plan_postgres
[ -f dist/pg_replica.mjs ] || die "pg_replica has not been built" "Run scripts/install.sh first."
for major in ${*:-$(seq "$oldest_postgres" "$newest_postgres")}; do
  check_major "$major"
  [ "$major" != "$pg_major" ] || continue
  fetch_server "$major"
  install_build "$major"
done
