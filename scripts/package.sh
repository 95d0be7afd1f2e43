#!/usr/bin/env bash
# Builds packages that include Node.js, and for Debian also PgBouncer, and prints their paths.
# Without options, those are the nodes' .deb and .rpm.
#   --cluster        build what machines like this one need: a package for the nodes and one for the applications' hosts,
#                    in this system's format, with its release in their revision
#   --pg MAJOR       PostgreSQL version (default: that of PG_CONFIG, else the installed one, else the one that apt prefers)
#   --proxy          build only the package for an application's host, which needs no server
#   --format FORMAT  deb, rpm or both (default: both, or deb with --cluster; rpm on a system without dpkg)
#   --runtime DIR    include the Node.js at DIR/bin/node (default: download the pinned official build)
#   --pgbouncer DEB  include the PgBouncer of this Debian package (default: download the PostgreSQL project's)
#   --release N      package revision; raise it when you rebuild a version (default: 1)
#   --output DIR     where to put the packages (default: dist)
#   --fast           do not compress
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/lib/common.sh"
source scripts/lib/private-apt.sh
source scripts/lib/pgbouncer.sh

wanted_major="" runtime="" pgbouncer="" release=1 output=$PWD/dist fast=false is_for_cluster=false kinds=() formats=()
proxy_prefix=/usr/lib/pg_replica-proxy
# The values for @KEY@ in the templates.
declare -A values

parse_options() {
  while [ $# -gt 0 ]; do
    case $1 in
      --*=*) set -- "${1%%=*}" "${1#*=}" "${@:2}"; continue ;;
      -h | --help) usage scripts/package.sh; exit ;;
      --fast) fast=true; shift; continue ;;
      --cluster) is_for_cluster=true; shift; continue ;;
      --proxy) kinds=(proxy); shift; continue ;;
      --pg | --format | --runtime | --pgbouncer | --release | --output) [ -n "${2:-}" ] || die "option $1 needs a value" ;;
      *) die "unrecognized argument \"$1\"" "Try scripts/package.sh --help." ;;
    esac
    case $1 in
      --pg) wanted_major=$2 ;;
      --format)
        [[ $2 =~ ^(deb|rpm|both)$ ]] || die "invalid format \"$2\"" "Use deb, rpm or both."
        if [ "$2" = both ]; then formats=(deb rpm); else formats=("$2"); fi ;;
      --runtime) runtime=$(absolute "$2") ;;
      --pgbouncer) pgbouncer=$(absolute "$2"); check_pgbouncer "$pgbouncer" ;;
      --release) [[ $2 =~ ^[0-9][0-9a-z.+~]*$ ]] || die "invalid release \"$2\"" "Use a number, such as 2."; release=$2 ;;
      --output) output=$(absolute "$2") ;;
    esac
    shift 2
  done
}

choose_defaults() {
  local default_kinds=(server) default_formats=(deb rpm)
  if "$is_for_cluster"; then default_kinds=(server proxy) default_formats=(deb); fi
  have dpkg-deb || default_formats=(rpm)
  [ ${#kinds[@]} != 0 ] || kinds=("${default_kinds[@]}")
  [ ${#formats[@]} != 0 ] || formats=("${default_formats[@]}")
}

# Prints the libraries that the programs below a directory need and that the directory does not contain.
system_libraries() {
  local library
  for library in $(elf_headers "$1" | awk '$1 == "NEEDED" { print $2 }' | sort -u); do
    [ -e "$1/lib/$library" ] || echo "$library"
  done
}

# objdump fails on the scripts among these files.
elf_headers() { find "$1" -type f \( -perm -u+x -o -name '*.so*' \) -exec env LC_ALL=C objdump -p {} + 2>/dev/null || true; }

check_runtime_version() {
  local version
  version=$("$runtime/bin/node" -p process.versions.node 2>/dev/null) ||
    die "could not run \"$runtime/bin/node\"" "Give --runtime the directory that contains bin/node."
  is_supported_node "$version" || die "Node.js $version in \"$runtime\" is too old" "Use Node.js $oldest_node or later."
  if [ "$("$runtime/bin/node" -p process.release.lts)" = undefined ]; then
    echo "warning: Node.js $version is not an LTS release" >&2
  fi
  values[NODE_VERSION]=$version
}

# Copies the runtime to $work/runtime and checks that it will work on a machine without Node.js.
copy_runtime() {
  local library hint="Omit --runtime, or use a build from nodejs.org or conda-forge."
  node scripts/bundle/copy-runtime.mjs "$runtime" "$work/runtime"
  needs_libatomic=""
  for library in $(system_libraries "$work/runtime"); do
    case ${library%%.so*} in
      ld-linux* | ld64 | libc | libdl | libm | libpthread | librt | libgcc_s | libstdc++) ;;
      libatomic) needs_libatomic=yes ;;
      *) die "the Node.js in \"$runtime\" cannot be packaged, because it needs the system's $library" "$hint" ;;
    esac
  done
  [ -f "$work/runtime/licences/nodejs/LICENSE" ] || die "the Node.js in \"$runtime\" has no LICENSE file" "$hint"
}

# A machine that cannot reach PGDG can still build packages. "proxy setup" then names the faults of the PgBouncer that it finds.
find_pgbouncer() {
  pgbouncer_version="" pgbouncer_depends=""
  [[ ${formats[*]} == *deb* ]] || return 0
  if [ -n "$pgbouncer" ] || pgbouncer=$(download_pgbouncer); then unpack_pgbouncer "$pgbouncer"; return; fi
  warn "could not download PgBouncer $oldest_pgbouncer or later, so these packages use the distribution's, which may let a client act as another role" \
    "Set PGDG_MIRROR to a mirror of apt.postgresql.org, or give --pgbouncer a package from there."
}

# Installing the headers would also install a server, and 1 GB of LLVM that this build does not use.
# pg_config finds its directories relative to itself.
unpack_headers() {
  local root=$work/postgres archive
  say "unpacking the headers of PostgreSQL $pg_major"
  mkdir "$root"
  (cd "$root" && apt-get -qq -o APT::Sandbox::User="$(id -un)" download postgresql-{client,server-dev}-"$pg_major" >&2) ||
    die "could not download the headers of PostgreSQL $pg_major" "Run apt-get update as root, and then this script again."
  for archive in "$root"/*.deb; do dpkg-deb --extract "$archive" "$root"; done
  cp -r /usr/include/postgresql/{*.h,libpq} "$root/usr/include/postgresql"
  PG_CONFIG=$root$PG_CONFIG
}

# Builds in a copy, because the source tree may contain objects for another PostgreSQL version.
build() {
  if [ "${kinds[*]}" = proxy ]; then say "building for an application's host"; else say "building for PostgreSQL $pg_major"; fi
  mkdir "$work/source"
  cp -r Makefile package.json package-lock.json tsconfig.json extension packaging scripts src "$work/source"
  ln -s "$PWD/node_modules" "$work/source"
  (cd "$work/source" && node scripts/bundle/prepare.mjs)
  make -s -C "$work/source/extension" clean >&2
  if [ "${kinds[*]}" = proxy ]; then
    make -s -C "$work/source/extension" pg_replica_libpq rpath= >&2
  else
    make -s -C "$work/source" -j"$(nproc)" extension rpath= >&2
  fi
}

fill() {
  local text key
  text=$(<"$1")
  for key in "${!values[@]}"; do text=${text//"@$key@"/"${values[$key]}"}; done
  printf '%s\n' "$text"
}

# The environment is cleared so that the builder's PGDATA does not appear as a default in the manual page.
generate() { env -i "$runtime/bin/node" "$work/source/dist/pg_replica.mjs" "$@"; }

# stage_server and stage_proxy take ROOT PREFIX DATADIR POSTGRES_HOME.
stage_server() {
  values+=([PRIORITY]=50 [UNITS]="pg_replica.service pg_replica-witness.service")
  make -s -C "$work/source" install install-units DESTDIR="$1" NODE_RUNTIME="$work/runtime" SERVICE_TYPE=notify \
    bindir="$2/bin" pkglibdir="$2/lib" datadir="$3" UNIT_DIR="$3/pg_replica" POSTGRES_HOME="$4" >&2
}

stage_proxy() {
  values+=([PRIORITY]=10 [UNITS]="")
  make -s -C "$work/source" install-agent install-runtime DESTDIR="$1" NODE_RUNTIME="$work/runtime" \
    bindir="$2/bin" pkglibdir="$2/lib" datadir="$3" >&2
  install "$work/source/extension/pg_replica_libpq" "$1$2/bin"
}

# stage ROOT NAME PREFIX DATADIR POSTGRES_HOME ZSH_DIR
stage() {
  local root=$1 share=$1$4/pg_replica doc=$1/usr/share/doc/$2 shell
  values+=([NAME]=$2 [BINDIR]=$3/bin [PKGLIBDIR]=$3/lib [DATADIR]=$4 [AGENT_DIR]=$4/pg_replica [ZSH_DIR]=$6)
  "stage_$kind" "$root" "$3" "$4" "$5"
  values[PGBOUNCER_VERSION]=""
  if [ "$format" = deb ] && [ -n "$pgbouncer_version" ]; then
    values[PGBOUNCER_VERSION]=$pgbouncer_version
    install -D -t "$root$3/lib/pg_replica_pgbouncer" "$work/pgbouncer/usr/sbin/pgbouncer"
    install -D -m 644 "$work/pgbouncer/usr/share/doc/pgbouncer/copyright" "$doc/copyright.pgbouncer"
  fi
  fill packaging/register.sh >"$root$3/lib/pg_replica_register"
  chmod +x "$root$3/lib/pg_replica_register"
  generate man | gzip -9n >"$share/pg_replica.1.gz"
  for shell in bash zsh fish; do generate completion "$shell" >"$share/completion.$shell"; done
  install -D -m 644 packaging/needrestart.conf "$root/etc/needrestart/conf.d/$2.conf"

  mkdir -p "$doc/examples"
  cp -rL packaging/{systemd,haproxy,grafana,hooks,ansible} "$doc/examples"
  cp -r README.md CONTRIBUTING.md SECURITY.md docs "$doc"
  gzip -9n <CHANGELOG.md >"$doc/changelog.gz"
  {
    cat LICENSE
    printf '\nThe licences of Node.js and its libraries are in %s.\n\n' "$3/lib/pg_replica_runtime/licences"
    cat "$work/source/dist/THIRD-PARTY-NOTICES"
  } >"$doc/copyright"
  chmod -R u=rwX,go=rX "$root"
  values[GLIBC]=$(elf_headers "$root" | sed -nE 's/.* GLIBC_([0-9.]+)$/\1/p' | sort -V | tail -n 1)
}

build_deb() {
  local root=$work/$kind-deb name=postgresql-$pg_major-pg-replica compression=(-Zxz -z1) script file codename suffix revision=$release
  local prefix=/usr/lib/postgresql/$pg_major datadir=/usr/share/postgresql/$pg_major control=control
  if [ "$kind" = proxy ]; then name=pg-replica-proxy prefix=$proxy_prefix datadir=$proxy_prefix/share control=proxy.control; fi
  stage "$root" "$name" "$prefix" "$datadir" /var/lib/postgresql /usr/share/zsh/vendor-completions
  values+=([ARCHITECTURE]=$(dpkg --print-architecture) [SIZE]=$(du -sk "$root" | cut -f1) [MORE_DEPENDS]=${needs_libatomic:+, libatomic1}$pgbouncer_depends)
  values[PGBOUNCER]=""
  [ -n "$pgbouncer_version" ] || values[PGBOUNCER]=", pgbouncer (>= 1.18)"
  read -r codename suffix < <(distribution)
  if "$is_for_cluster" && [[ $release =~ ^[0-9]+$ ]]; then revision+=$suffix; fi
  values+=([RELEASE]=$revision [SUITE]=$codename)
  mkdir "$root/DEBIAN"
  fill "packaging/debian/$control" | grep -vE '^#|: $' >"$root/DEBIAN/control"
  for script in postinst prerm; do
    fill "packaging/debian/$script" >"$root/DEBIAN/$script"
    chmod +x "$root/DEBIAN/$script"
  done
  find "$root/etc" -type f -printf '/etc/%P\n' >"$root/DEBIAN/conffiles"
  (cd "$root" && find usr -type f -print0 | sort -z | xargs -0 md5sum) >"$root/DEBIAN/md5sums"
  if "$fast"; then compression=(-Znone); fi
  file=$work/${name}_${values[VERSION]}-${revision}_${values[ARCHITECTURE]}.deb
  dpkg-deb --root-owner-group "${compression[@]}" --build "$root" "$file" >/dev/null
  publish "$file"
}

build_rpm() {
  local payload=w6T0.xzdio name=pg_replica_$pg_major prefix=/usr/pgsql-$pg_major spec=pg_replica.spec
  if [ "$kind" = proxy ]; then name=pg_replica-proxy prefix=$proxy_prefix spec=proxy.spec; fi
  stage "$work/$kind-rpm" "$name" "$prefix" "$prefix/share" /var/lib/pgsql /usr/share/zsh/site-functions
  values+=([RELEASE]=${release%.deb*} [MORE_DEPENDS]=${needs_libatomic:+, libatomic})
  fill "packaging/rpm/$spec" >"$work/pg_replica.spec"
  if "$fast"; then payload=w0.gzdio; fi
  rpmbuild --quiet -bb --define "_topdir $work/rpmbuild" --define "_dbpath $work/rpmdb" --define "staged $work/$kind-rpm" \
    --define "_binary_payload $payload" "$work/pg_replica.spec" >&2
  publish "$work"/rpmbuild/RPMS/*/*.rpm
}

publish() {
  mv "$1" "$output"
  printf '%s\n' "$output/${1##*/}"
}

parse_options "$@"
choose_defaults
umask 022
if [ -n "$runtime" ]; then
  check_runtime_version
else
  runtime=$(scripts/fetch-node.sh --where)
  [ -d "$runtime" ] || plan_download
fi
choose_postgres "$wanted_major"
if "$has_server"; then plan_server; fi
plan_compiler
{ mkdir -p "$output" && [ -w "$output" ]; } || die "cannot write to \"$output\"" "Choose another directory with --output."
if [[ ${formats[*]} == *deb* ]]; then plan_program dpkg-deb dpkg; fi
if [[ ${formats[*]} == *rpm* ]]; then plan_program rpmbuild rpm; fi
# A download can also run the build.
if "$download_node"; then export PATH=$runtime/bin:$PATH; else plan_node; fi
install_planned
[ -n "${values[NODE_VERSION]:-}" ] || check_runtime_version

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
values+=([MAJOR]=$pg_major [VERSION]=$(node -p 'require("./package.json").version'))
"$has_server" || unpack_headers
copy_runtime
find_pgbouncer
# npm's "prepare" step would bundle the programs here, and the build does that in its copy.
install_npm_packages --ignore-scripts
build
for kind in "${kinds[@]}"; do
  for format in "${formats[@]}"; do "build_$format"; done
done
