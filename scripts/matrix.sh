#!/usr/bin/env bash
# Builds, tests and fails over pg_replica with the compiler and PostgreSQL of four Debian releases, each in its own root.
# scripts/test-release.sh runs all integration tests on 13 to 18, but with this machine's compiler and conda-forge's servers.
#   scripts/matrix.sh                  13 (bullseye), 15 (bookworm), 17 (trixie), 18 (sid)
#   scripts/matrix.sh --only 17        one of them; repeat it for more
#   scripts/matrix.sh --keep           keeps the Debian roots and prints their location
#   scripts/matrix.sh --dir DIR        creates or reuses them in DIR, and keeps them
#   scripts/matrix.sh --mirror URL     uses this Debian mirror instead of the one configured in apt
#   scripts/matrix.sh --json           the result as one line of JSON; without it, one line a version
# Needs root, debootstrap and this machine's Node.js, which also runs inside. Every command inside has mount, process,
# IPC and network namespaces of its own: whatever way this script ends, no mount, process or used port stays behind.
# Exit code 0: everything passed on every version; 1: something failed; 2: the tests could not run.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/lib/common.sh"

declare -A suites=([13]=bullseye [15]=bookworm [17]=trixie [18]=sid)
majors=()
keep=false json=false directory="" mirror=""

fail() { printf 'error: %s\n' "$*" >&2; exit 2; }
note() { printf '   %s\n' "$*" >&2; }

parse_options() {
  while [ $# -gt 0 ]; do
    case $1 in
      --only) [ -n "${suites[${2:-}]:-}" ] || fail "--only takes one of: 13 15 17 18"; majors+=("$2"); shift ;;
      --keep) keep=true ;;
      --json) json=true ;;
      --dir) [ -n "${2:-}" ] || fail "--dir needs a directory"; directory=$2; keep=true; shift ;;
      --mirror) [ -n "${2:-}" ] || fail "--mirror needs a URL"; mirror=$2; shift ;;
      -h | --help) sed -n '2,/^set -/{/^#/s/^# \{0,1\}//p}' "${BASH_SOURCE[0]}"; exit 0 ;;
      *) fail "unknown option $1; see $0 --help" ;;
    esac
    shift
  done
  [ ${#majors[@]} -gt 0 ] || majors=(13 15 17 18)
}

check_machine() {
  [ "$(id -u)" = 0 ] || fail "this script must be run as root"
  command -v debootstrap >/dev/null || fail "debootstrap is missing: apt-get install debootstrap"
  command -v unshare >/dev/null || fail "unshare is missing: apt-get install util-linux"
  unshare --mount --pid --fork --ipc --net true || fail "could not create namespaces; a container needs CAP_SYS_ADMIN"
  if [ -z "$mirror" ]; then
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' 'Label: Debian' | head -n 1)
    [ -n "$mirror" ] || fail "apt has no Debian mirror; specify one with --mirror"
  fi
  local proxy=""
  eval "$(apt-config shell proxy Acquire::http::Proxy)"
  if [ -n "$proxy" ]; then export http_proxy=$proxy; fi
}

# Runs a command inside the root for a version. The mounts disappear when the last process in the namespaces exits.
inside() {
  local root=$1; shift
  # shellcheck disable=SC2016
  unshare --mount --propagation private --pid --fork --kill-child --ipc --net bash -c '
    root=$1 modules=$2; shift 2
    mount -t proc proc "$root/proc" && mount -t tmpfs -o mode=1777 tmpfs "$root/dev/shm" &&
      mount --bind -o ro "$modules" "$root/pg_replica/node_modules" || exit 1
    if [ -x "$root/usr/sbin/ip" ] || [ -x "$root/sbin/ip" ]; then chroot "$root" ip link set lo up; fi
    chroot "$root" env -i PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/root LANG=C.UTF-8 \
      DEBIAN_FRONTEND=noninteractive "$@"' inside "$root" "$PWD/node_modules" "$@" </dev/null
}

# With the network, unlike inside().
inside_with_network() {
  local root=$1; shift
  # shellcheck disable=SC2016
  unshare --mount --propagation private --pid --fork --kill-child --ipc bash -c '
    root=$1; shift
    mount -t proc proc "$root/proc" || exit 1
    chroot "$root" env -i PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/root LANG=C.UTF-8 \
      DEBIAN_FRONTEND=noninteractive ${http_proxy:+http_proxy="$http_proxy"} "$@"' inside "$root" "$@" </dev/null
}

make_root() {
  local major=$1 root=$2
  if [ -e "$root/.pg_replica_ready" ]; then return; fi
  rm -rf --one-file-system "$root"
  mkdir -p "$root"
  unshare --mount --propagation private --pid --fork --kill-child \
    debootstrap --variant=minbase "${suites[$major]}" "$root" "$mirror" </dev/null
  # apt inside the root must verify the mirror with the same settings as apt outside.
  apt-config dump | grep -E '^Acquire::(Check-|Retries|http|https)' >"$root/etc/apt/apt.conf.d/90host" || true
  mkdir -p "$root/etc/postgresql-common" "$root/pg_replica/node_modules"
  echo 'create_main_cluster = false' >"$root/etc/postgresql-common/createcluster.conf"
  printf '#!/bin/sh\nexit 101\n' >"$root/usr/sbin/policy-rc.d"
  chmod 755 "$root/usr/sbin/policy-rc.d"
  inside_with_network "$root" apt-get -o Acquire::Languages=none update
  inside_with_network "$root" apt-get install -y --no-install-recommends "postgresql-$major" \
    "postgresql-server-dev-$major" gcc make libatomic1 libkrb5-dev libssl-dev procps iproute2
  touch "$root/.pg_replica_ready"
}

# Copies this tree, already built. Only the C code is compiled inside the root.
copy_product() {
  local root=$1 into=$1/pg_replica
  find "$into" -mindepth 1 -maxdepth 1 ! -name node_modules -exec rm -rf --one-file-system {} +
  mkdir -p "$into/node_modules"
  cp -R CHANGELOG.md Makefile package.json build dist docs extension packaging test "$into/"
  # Remove object files that were built with another compiler or server.
  find "$into/extension" \( -name '*.o' -o -name '*.so' -o -name '*.bc' -o -name pg_replica_libpq -o -name pg_replica_supervise \) -delete
  install -m 755 "$(readlink -f "$(command -v node)")" "$root/usr/local/bin/node"
}

build() {
  local major=$1 root=$2 pg_config=/usr/lib/postgresql/$1/bin/pg_config
  copy_product "$root"
  inside "$root" node --version
  inside "$root" make -C /pg_replica/extension PG_CONFIG="$pg_config" COPT="-Wall -Werror" install
  # Also build the fault-injection library, which only the tests use.
  inside "$root" make -C /pg_replica/extension PG_CONFIG="$pg_config" COPT="-Wall -Werror" FAULT_INJECTION=1 install
  inside "$root" make -C /pg_replica PG_CONFIG="$pg_config" install-agent
}

fence_tests() {
  # The C code, PostgreSQL's offline tools, and its logical slots.
  local major=$1 root=$2 all=build/test/integration
  local where="$all/extension $all/prepare $all/postgres/libpq.test.js $all/slots/logical-slots.test.js"
  inside "$root" env PG_CONFIG="/usr/lib/postgresql/$major/bin/pg_config" bash -c "cd /pg_replica &&
    find $where -name '*.test.js' | sort |
    xargs node --test --enable-source-maps --test-concurrency=1 --test-reporter=spec"
}

# Starts three nodes, kills the primary, and checks that another node accepts writes.
smoke() {
  inside "$2" bash -c "cd /pg_replica && node dist/pg_replica.mjs demo --failover --bindir /usr/lib/postgresql/$1/bin"
}

# attempt WHAT COMMAND...: sets `outcome`; the output goes to the version's log. Never call it in a condition, where
# bash ignores `set -e`.
attempt() {
  local what=$1 status; shift
  note "$major: $what"
  printf '\n==== %s\n' "$what" >>"$log"
  set +e
  (set -e; "$@") >>"$log" 2>&1
  status=$?
  set -e
  if [ "$status" = 0 ]; then outcome=passed; else outcome=FAILED; all_passed=false; fi
}

# Sets the variables that report() prints.
run_version() {
  local root="$directory/$major"
  version=unknown built=skipped tested=skipped tests=0 smoked=skipped
  attempt "creating a Debian root (${suites[$major]})" make_root "$major" "$root"
  if [ "$outcome" = FAILED ]; then built=FAILED; return; fi
  version=$(inside_with_network "$root" "/usr/lib/postgresql/$major/bin/postgres" --version | awk '{ print $3 }')
  attempt "building on PostgreSQL $version" build "$major" "$root"
  built=$outcome
  if [ "$built" = FAILED ]; then return; fi
  attempt "fence tests" fence_tests "$major" "$root"
  tested=$outcome
  tests=$(awk '$2 == "pass" { print $3 }' "$log" | tail -n 1)
  attempt "failover smoke" smoke "$major" "$root"
  smoked=$outcome
}

report() {
  if "$json"; then
    results+=("$(printf '{"major":%s,"suite":"%s","version":"%s","build":"%s","fence":"%s","testsPassed":%s,"smoke":"%s","seconds":%s}' \
      "$major" "${suites[$major]}" "$version" "$built" "$tested" "${tests:-0}" "$smoked" "$1")")
    return
  fi
  printf 'PostgreSQL %-6s %-9s build %-7s  fence tests %s (%s passed)  smoke %s  (%s s)\n' "$version" "${suites[$major]}" \
    "$built" "$tested" "${tests:-0}" "$smoked" "$1"
}

clean_up() {
  if ! "$keep" && [ -n "$directory" ]; then rm -rf --one-file-system "$directory"; fi
  if "$all_passed"; then rm -rf "$logs"; else printf 'The logs are in %s\n' "$logs" >&2; fi
}

parse_options "$@"
check_machine
need_node
install_npm_packages >&2
npm run -s build >&2

all_passed=true results=() outcome="" major=""
logs=$(mktemp -d "${TMPDIR:-/tmp}/pg_replica-matrix-logs-XXXXXX")
[ -n "$directory" ] || directory=$(mktemp -d "${TMPDIR:-/tmp}/pg_replica-matrix-XXXXXX")
mkdir -p "$directory"
directory=$(realpath "$directory")
chmod 755 "$directory"
trap clean_up EXIT
trap 'exit 130' INT TERM

for major in "${majors[@]}"; do
  log=$logs/$major.log
  began=$SECONDS
  run_version
  report $((SECONDS - began))
done
if "$json"; then (IFS=,; printf '{"ok":%s,"results":[%s]}\n' "$all_passed" "${results[*]}"); fi
if "$keep"; then note "the Debian roots are in $directory"; fi
"$all_passed"
