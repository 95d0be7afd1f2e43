# Finds the PgBouncer that the Debian packages include: a build of the PostgreSQL project (PGDG). It is unpacked in $work/pgbouncer.
# shellcheck shell=bash disable=SC2154

# Earlier versions let a client act as another role. packaging/rpm/proxy.spec and features/proxy name this version too.
oldest_pgbouncer=1.26.2

# check_pgbouncer DEB
check_pgbouncer() {
  local fields name version architecture
  # shellcheck disable=SC2016
  fields=$(dpkg-deb --showformat '${Package} ${Version} ${Architecture}' --show "$1" 2>/dev/null) || true
  read -r name version architecture <<<"$fields"
  [ "$name $architecture" = "pgbouncer $(dpkg --print-architecture)" ] ||
    die "\"$1\" is not a Debian package of PgBouncer for this architecture" "Get one from https://apt.postgresql.org/."
  dpkg --compare-versions "$version" ge "$oldest_pgbouncer" ||
    die "PgBouncer $version in \"$1\" is too old" "Use $oldest_pgbouncer or later."
}

# Prints the path of PGDG's package for this machine's release. apt verifies it with the key that postgresql-common has.
download_pgbouncer() {
  local downloads=$work/downloads key=/usr/share/postgresql-common/pgdg/apt.postgresql.org.asc codename
  mkdir -p "$downloads" "$work/lists/partial" "$work/cache"
  if [ ! -e "$key" ]; then
    (cd "$downloads" && apt-get -qq -o APT::Sandbox::User="$(id -un)" download postgresql-common >&2) || return
    dpkg-deb --extract "$downloads"/postgresql-common_*.deb "$downloads/common" || return
    key=$downloads/common$key
  fi
  read -r codename _ < <(distribution)
  echo "deb [signed-by=$key] ${PGDG_MIRROR:-https://apt.postgresql.org/pub/repos/apt} $codename-pgdg main" >"$work/sources.list"
  private_apt get -qq update --error-on=any >&2 || return
  (cd "$downloads" && private_apt get -qq download pgbouncer >&2) || return
  (check_pgbouncer "$downloads"/pgbouncer_*.deb) || return
  echo "$downloads"/pgbouncer_*.deb
}

# unpack_pgbouncer DEB: sets pgbouncer_version, and pgbouncer_depends to the libraries that it needs.
# shellcheck disable=SC2034
unpack_pgbouncer() {
  dpkg-deb --extract "$1" "$work/pgbouncer"
  pgbouncer_version=$(dpkg-deb --field "$1" Version | grep -oE '^[0-9]+\.[0-9]+\.[0-9]+')
  pgbouncer_depends=$(dpkg-deb --field "$1" Depends | tr , '\n' | sed -n 's/^ *lib/, lib/p' | tr -d '\n')
}
