# Build and installation steps shared by the scripts. Sourcing this file enters the top of the source tree.
# shellcheck shell=bash

caller=$PWD
cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
source scripts/lib/messages.sh
source scripts/lib/prerequisites.sh

# Resolves a path that the user gave.
absolute() { (cd "$caller" && realpath -m -- "$1"); }

# Prints this machine's suite, and the suffix of its packages' revision, as in "noble .ubuntu24.04".
# Each release gets a higher revision than the one before, so that its upgrade also replaces our packages.
# Debian's testing and unstable have no number, and sort before the release that they become.
# shellcheck disable=SC1091
distribution() (
  ID=linux VERSION_ID="" VERSION_CODENAME=""
  source /etc/os-release
  codename=${VERSION_CODENAME:-$ID$VERSION_ID} suffix=.${ID/#debian/deb}$VERSION_ID
  [ -n "$VERSION_ID" ] || suffix="~$codename"
  echo "${codename//[^a-z0-9.-]/} ${suffix//[^a-z0-9.~]/}"
)

# Downloads that the tests keep. Root's home will not do, because the user postgres runs the servers.
if [ "$(id -u)" = 0 ]; then test_cache=/var/cache/pg_replica-tests; else test_cache=${XDG_CACHE_HOME:-$HOME/.cache}/pg_replica/tests; fi
test_cache=${PG_REPLICA_TEST_CACHE:-$test_cache}

# These two add the programs that the tests run to the plan. prepare_everything installs them.
need_quick_test_programs() {
  plan_program git git
  plan_program ip iproute2
  plan_program ps procps
  plan_program openssl openssl
  plan_program curl curl
  plan_program groff groff-base
}

need_test_programs() {
  need_quick_test_programs
  # The tests also work with a complete browser and without ccache, only more slowly.
  if can_be_root; then plan_program ccache ccache; fi
  have google-chrome || { have chromium && ! can_be_root; } ||
    plan_program chromium-headless-shell chromium-headless-shell fonts-dejavu-core
  plan_program haproxy haproxy
  plan_program sudo sudo
  plan_program arping iputils-arping
  plan_program dnsmasq dnsmasq-base
  plan_program pgbouncer pgbouncer
  plan_program systemd-analyze systemd
  plan_program mkfs.ext4 e2fsprogs
  plan_program rpmbuild rpm
  plan_debian_packages gpg gpg-agent gpgv apt-utils
  plan_program pgbackrest pgbackrest
  plan_program javac default-jdk-headless
  plan_debian_packages libpostgresql-jdbc-java
  plan_program debootstrap debootstrap
  plan_program eatmydata eatmydata
  plan_program systemd-nspawn systemd-container
  plan_program etcd etcd-server
  plan_program patroni patroni
  plan_debian_packages python3-etcd
  need_site_programs
}

need_site_programs() { plan_debian_packages mkdocs mkdocs-material python3-cmarkgfm; }

# conda_program PROGRAM DIRECTORY PACKAGE [--where]: installs a package in the tests' cache, and prints the program's path.
conda_program() {
  local prefix=$test_cache/$2
  if [ "${4:-}" != --where ] && [ ! -e "$prefix/.ready" ]; then
    have micromamba || die "micromamba is needed to install $1" "Install it (https://mamba.readthedocs.io/)."
    say "installing $1 into $prefix" >&2
    rm -rf "$prefix"
    (umask 022 && micromamba create --quiet --yes --override-channels --channel conda-forge --prefix "$prefix" "$3" >&2)
    touch "$prefix/.ready"
  fi
  echo "$prefix/bin/$1"
}

# drop_unknown_warnings PG_CONFIG: lets this machine's compiler build for a server that a newer one has built.
drop_unknown_warnings() {
  local makefile flag
  makefile=$(dirname "$("$1" --pgxs)")/../Makefile.global
  for flag in $(grep '^CFLAGS =' "$makefile" | grep -oE ' -W[a-z][^ ,]+'); do
    "${CC:-gcc}" "$flag" -fsyntax-only -x c - <<<'int n;' 2>/dev/null || sed -i "s/ $flag\\b//g" "$makefile"
  done
}

fetch_test_programs() {
  scripts/helm.sh >/dev/null
  scripts/test-tools/ansible.sh >/dev/null
  scripts/test-tools/test-node.sh >/dev/null
  scripts/rclone.sh >/dev/null
  scripts/test-tools/sshd.sh >/dev/null
  scripts/test-tools/azurite.sh >/dev/null
  scripts/test-tools/drivers.sh >/dev/null
  scripts/test-tools/container-tools.sh >/dev/null
  scripts/debian-programs.sh patroni check_patroni vip-manager pgbouncer pgbackrest >/dev/null
  scripts/debian-programs.sh --unstable pgbouncer >/dev/null
}

# Arguments are passed to "npm run tests". Where it can, it keeps the servers' files in memory, which saves disk I/O.
# Huge pages make WAL segments cheaper to create and copy.
run_tests() {
  local directory status=0
  if (($(awk '/^MemAvailable/ { print $2 }' /proc/meminfo) < 8 << 20)) || ! unshare --mount true 2>/dev/null; then
    npm run -s tests -- "$@"
    return
  fi
  directory=$(mktemp -d /tmp/t.XXX)
  # shellcheck disable=SC2016
  TMPDIR=$directory unshare --mount bash -ec '
    mount -t tmpfs -o huge=within_size none "$TMPDIR" 2>/dev/null || mount -t tmpfs none "$TMPDIR"
    exec npm run -s tests -- "$@"' bash "$@" || status=$?
  rmdir "$directory"
  return "$status"
}

need_node() {
  plan_node
  install_planned
}

# Arguments are passed to "npm ci".
install_npm_packages() {
  if [ ! -f node_modules/.package-lock.json ] || [ package-lock.json -nt node_modules/.package-lock.json ]; then
    say "installing npm packages"
    npm ci --include=dev --no-audit --no-fund --loglevel=error "$@" >&2
  fi
}

build_all() {
  say "building"
  npm run -s build
  # make does not notice that its object files were compiled for another server.
  if [ "$(cat build/pg_config 2>/dev/null)" != "$PG_CONFIG" ]; then make -s -C extension clean; fi
  echo "$PG_CONFIG" >build/pg_config
  make -s -j"$(nproc)" extension
}

# Installs into the server's directories, unless this build is already there. Arguments are passed to make.
install_all() {
  local libdir private node arguments=(PG_CONFIG="$PG_CONFIG" "$@") current=true
  libdir=$("$PG_CONFIG" --pkglibdir)
  private=$libdir/pg_replica_runtime/bin
  node=$(node -p process.execPath)
  [ -f "$libdir/pg_replica.so" ] && [ "$(make -s build-id)" = "$(make -s "$@" installed-build-id)" ] || current=false
  cmp -s "$node" "$("$PG_CONFIG" --bindir)/pg_replica_node" || { arguments+=(NODE_RUNTIME="${node%/bin/*}"); current=false; }
  # The servers that the scripts start may be unable to read any other Node.js.
  [ "$node" = /usr/bin/node ] || [ "$node" = /usr/local/bin/node ] || export PATH=$private:$PATH
  if "$current"; then return; fi
  say "installing into $libdir" "$@"
  if [ -w "$libdir" ]; then make -s "${arguments[@]}" install >/dev/null
  elif can_be_root; then as_root make -s "${arguments[@]}" install >/dev/null
  else die "this user cannot write to $libdir" "Run this as root, and then this script again: make -C ${PWD@Q} install ${arguments[*]@Q}"
  fi
  hash -r
}

# link_command PROGRAM: lets the shell find the installed command, or says how. It never replaces or hides another pg_replica.
link_command() {
  local program=$1 directory=${PG_REPLICA_LINK_DIR:-} found run=env
  if [ -z "$directory" ]; then
    # A program that an ordinary user can change does not belong in root's PATH.
    if [ "$(stat -Lc %u "$program")" = 0 ] && can_be_root; then directory=/usr/local/bin run=as_root
    else directory=~/.local/bin
    fi
  fi
  found=$(type -P pg_replica) || found=$program
  if [ "$found" -ef "$program" ] && [ ! -e "$directory/pg_replica" ]; then
    { "$run" mkdir -p "$directory" && "$run" ln -sT "$program" "$directory/pg_replica"; } || true
  fi
  say "installed $program"
  found=$(type -P pg_replica) || true
  if [ "$found" -ef "$program" ]; then return; fi
  [ -z "$found" ] || echo "warning: your shell finds $found, which is another installation" >&2
  # shellcheck disable=SC2016
  printf 'hint: Run this, and add it to ~/.profile: export PATH=%q:"$PATH"\n' "${program%/*}" >&2
}

# Installs the prerequisites and builds, without installing pg_replica.
prepare_build() {
  [ "$(uname -s)" = Linux ] || die "pg_replica runs only on Linux"
  [ -w . ] || die "this user cannot write to $PWD" "Copy the source tree to a directory of your own."
  plan_postgres
  need_node
  install_npm_packages
  build_all
}

prepare_everything() {
  prepare_build
  install_all
}
