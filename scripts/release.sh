#!/usr/bin/env bash
# Builds a release, and adds it to a folder that any static web server can serve.
#   scripts/release.sh --key KEY --base-url URL [OPTION...] [DEB...]
#   --key KEY               signing key: its ID in your GnuPG keyring, or a file with the exported secret key
#   --base-url URL          address at which the folder will be served
#   --output DIR            the folder; its earlier releases are kept (default: dist/release)
#   --passphrase-file FILE  read the key's passphrase from FILE (default: GnuPG asks for it)
#   --release N             package revision; raise it when you rebuild a version (default: 1)
#   --pg MAJOR              build for this version of PostgreSQL; can be repeated (default: as in scripts/package.sh)
#   --suite SUITE           build for this release of Debian, such as trixie, in a temporary installation; can be repeated
#                           (default: build on this machine, for its release)
#   --all                   also build the RPMs, the Helm chart and the manual
#   --runtime DIR           include the Node.js at DIR/bin/node (default: download the pinned official build)
#   --skip-node-check       do not ask Debian's mirror whether Node.js may lack security fixes
#   --allow-system-pgbouncer  publish Debian packages without PgBouncer if none could be downloaded
#   --no-build              only add the given packages, and write and sign the indexes again
#   --fast                  do not compress the packages
# Each DEB is a further package from scripts/package.sh --cluster, such as one that was built on another release of Ubuntu.
# Without --all and --pg, a folder that has a Helm chart gets everything again, for each release of Debian that it has.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/lib/common.sh"
source scripts/lib/private-apt.sh
source scripts/lib/node-check.sh
for part in signing folder build apt rpm chart ansible index-page; do source "scripts/release/$part.sh"; done

key="" base_url="" output=$PWD/dist/release passphrase_file="" release=1 runtime=""
suites=() majors=() given_debs=() package_options=()
building=true building_all=false checking_node=true needs_pgbouncer=true

parse_options() {
  while [ $# -gt 0 ]; do
    case $1 in
      --*=*) set -- "${1%%=*}" "${1#*=}" "${@:2}"; continue ;;
      -h | --help) usage scripts/release.sh; exit ;;
      --fast) package_options+=(--fast); shift; continue ;;
      --all) building_all=true; shift; continue ;;
      --no-build) building=false; shift; continue ;;
      --allow-system-pgbouncer) needs_pgbouncer=false; shift; continue ;;
      --skip-node-check) checking_node=false; shift; continue ;;
      --key | --base-url | --output | --passphrase-file | --pg | --release | --suite | --runtime)
        [ -n "${2:-}" ] || die "option $1 needs a value" ;;
      *.deb) given_debs+=("$(absolute "$1")"); shift; continue ;;
      *) die "unrecognized argument \"$1\"" "Try scripts/release.sh --help." ;;
    esac
    case $1 in
      --key) key=$2 ;;
      --base-url) base_url=${2%/} ;;
      --output) output=$(absolute "$2") ;;
      --passphrase-file) passphrase_file=$2 ;;
      --release) [[ $2 =~ ^[1-9][0-9]*$ ]] || die "invalid release \"$2\"" "Use a number, such as 2."; release=$2 ;;
      --pg) check_major "$2"; majors+=("$2") ;;
      --suite) [[ $2 =~ ^[a-z]+$ ]] || die "invalid suite \"$2\"" "Give the code name of a release of Debian."; suites+=("$2") ;;
      --runtime) runtime=$(absolute "$2") ;;
    esac
    shift 2
  done
  "$building" || building_all=false
  [ -n "$key" ] || die "option --key is required" "See \"The signing key\" in docs/setup/packages.md."
  [ -n "$base_url" ] || die "option --base-url is required" "Give the address at which a web server will serve the folder."
  # The URL is published in HTML, in commands and in apt's sources, where none of these characters needs quoting.
  [[ $base_url =~ ^https?://([A-Za-z0-9._-]+|\[[0-9A-Fa-f:]+\])(:[0-9]+)?(/[A-Za-z0-9._~%+-]+)*$ ]] ||
    die "invalid base URL \"$base_url\"" "Use http:// or https://, a host and an optional path, without a password or a query."
}

# A folder that has a complete release must not be left with the chart and the RPMs of an earlier one.
continue_folder() {
  if ! "$building" || "$building_all" || [ ${#majors[@]} != 0 ] || [ ! -d "$output/charts" ]; then return; fi
  building_all=true
  [ ${#suites[@]} != 0 ] || mapfile -t suites < <(debian_suites "$output")
  say "the folder has a complete release, so this one is built with --all" "${suites[@]/#/--suite }"
}

install_tools() {
  have apt-get || die "a release needs Debian's tools" "Run this on Debian or Ubuntu."
  plan_program gpg gpg
  plan_program gpg-agent gpg-agent
  plan_program gpgv gpgv
  plan_program apt-ftparchive apt-utils
  if "$building_all" || [ -d "$output/rpm" ]; then
    plan_program rpmsign rpm
    plan_program createrepo_c createrepo-c
  fi
  if "$building_all" || [ -d "$output/charts" ]; then find_helm; fi
  if "$building"; then plan_build; fi
  install_planned
}

# Whatever can be refused is refused here, because the build takes minutes.
check_release() {
  local file suite
  for file in "${given_debs[@]}"; do check_deb "$file"; done
  if "$building"; then
    version=$(node -p 'require("./package.json").version')
    for suite in "${suites[@]:-$(own_suite)}"; do
      check_is_newer "$suite" pg-replica-proxy "$version-$release" "$(dpkg --print-architecture)"
    done
    find_node_version
  elif [ ${#given_debs[@]} = 0 ] && [ ! -d "$output/apt" ]; then
    die "\"$output\" has no release" "Name the packages to add, or omit --no-build."
  fi
}

build_release() {
  local suite file files pgbouncer pgbouncers=()
  install_npm_packages
  if "$building_all"; then
    say "building the manual"
    scripts/site.sh "$staged/docs" "$base_url/docs/" >&2
    add_chart
  fi
  if [ ${#suites[@]} = 0 ]; then
    build_here "$work/built"
  else
    pack_source
    for suite in "${suites[@]}"; do build_in_debian "$suite" "$work/built/$suite"; done
  fi
  mapfile -t files < <(built_packages)
  for file in "${files[@]}"; do
    if [[ $file = *.deb ]]; then
      pgbouncer=$(dpkg-deb --field "$file" Pgbouncer-Version)
      [ -n "$pgbouncer" ] || ! "$needs_pgbouncer" || die "the packages have no PgBouncer, and the distribution's may not be safe" \
        "Set PGDG_MIRROR to a mirror of apt.postgresql.org, or add --allow-system-pgbouncer."
      pgbouncers+=("$pgbouncer")
    fi
    "add_${file##*.}" "$file"
  done
  scripts/sbom.sh "$node_version" "${pgbouncers[@]}" >"$work/pg_replica-$version-$release.cdx.json"
  add_file "$work/pg_replica-$version-$release.cdx.json" sbom
}

# In the order of the suites. Of two RPMs with one name, such as the proxy's, the first is kept.
built_packages() {
  local suite
  for suite in "${suites[@]:-}"; do find "$work/built/$suite" -type f | sort; done
}

check_runtimes() {
  local node
  for node in $(printf '%s\n' "${added_nodes[@]}" | sort -u); do check_node warn "$node"; done
}

clean_up() {
  close_key
  rm -rf "$work"
  close_folder
}

parse_options "$@"
continue_folder
umask 022
install_tools
work=$(mktemp -d)
trap clean_up EXIT
trap 'exit 130' INT TERM HUP
open_key
open_folder
check_release
if "$building"; then build_release; fi
for file in "${given_debs[@]}"; do add_deb "$file"; done

if "$checking_node"; then check_runtimes; fi

say "writing and signing the indexes"
cp "$work/public.asc" "$staged/pg_replica.asc"
index_debs
if [ -d "$staged/rpm" ]; then index_rpms; fi
if [ -d "$staged/charts" ]; then index_charts; fi
pack_role
index_page >"$staged/index.html"
commit_folder
if "$building"; then report_outdated; fi
say "serve this folder at $base_url/, whose first page then has the commands that install pg_replica"
printf '%s\n' "$output"
