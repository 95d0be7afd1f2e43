# Finds or installs what the build needs. The plan_* functions only inspect the system and record what is missing, so
# that a script can fail before it has installed anything. install_planned then carries out the plan.
# shellcheck shell=bash

oldest_node=26.1 oldest_postgres=13 newest_postgres=19
planned_packages=()
download_node=false
apt_updated=false

have() { PATH=$PATH:/usr/sbin command -v "$1" >/dev/null; }

can_be_root() { [ "$(id -u)" = 0 ] || { have sudo && { [ -t 0 ] || sudo -n true 2>/dev/null; }; }; }

as_root() { if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi; }

update_apt() {
  if "$apt_updated" || ! have apt-get || ! can_be_root; then return; fi
  # An unrelated repository may be broken. If a needed one is, a later step reports the missing package.
  as_root apt-get update -qq >&2 || true
  apt_updated=true
}

# Prints the major version that apt would install, or nothing.
apt_major() {
  if have apt-cache; then LC_ALL=C apt-cache policy "$1" | sed -nE '1,3s/^ *Candidate: ([0-9]+:)?([0-9]+).*/\2/p'; fi
}

apt_install() {
  say "installing $*"
  as_root env DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 \
    apt-get -o DPkg::Lock::Timeout=300 install -y -qq --no-install-recommends --no-remove "$@" >/dev/null
}

is_installed() { [ "$(dpkg-query -W -f '${db:Status-Status}\n' "$1" 2>/dev/null | head -n 1)" = installed ]; }

plan_debian_packages() {
  have apt-get || return 0
  local package
  for package; do is_installed "$package" || planned_packages+=("$package"); done
}

# plan_same_version PACKAGE COMPANION: the newest headers would upgrade the installed server, so prefer its own.
plan_same_version() {
  if ! have apt-get || is_installed "$1"; then return; fi
  local version
  version=$(dpkg-query -W -f '${Version}\n' "$2" 2>/dev/null | head -n 1) || true
  update_apt
  if [ -n "$version" ] && grep -qF " $version |" < <(apt-cache madison "$1"); then
    planned_packages+=("$1=$version")
  else
    planned_packages+=("$1")
  fi
}

# plan_program PROGRAM PACKAGE...
plan_program() { have "$1" || planned_packages+=("${@:2}"); }

# Prints the pg_config of the newest supported server, preferring one with headers. $1 restricts the major version.
find_pg_config() {
  local major candidate bindirs=() servers=()
  for major in ${1:-$(seq "$newest_postgres" -1 "$oldest_postgres")}; do
    bindirs+=("/usr/lib/postgresql/$major/bin" "/usr/pgsql-$major/bin")
  done
  if have pg_config && { [ -z "${1:-}" ] || [ "$(major_of pg_config)" = "$1" ]; }; then
    bindirs+=("$(pg_config --bindir 2>/dev/null)")
  fi
  for candidate in "${bindirs[@]}"; do
    [ -x "$candidate/postgres" ] || continue
    if has_headers "$candidate/pg_config"; then echo "$candidate/pg_config"; return; fi
    servers+=("$candidate/pg_config")
  done
  echo "${servers[0]:-}"
}

major_of() { "$1" --version 2>/dev/null | sed -nE 's/^PostgreSQL ([0-9]+).*/\1/p'; }

has_headers() { [ -f "$("$1" --includedir-server 2>/dev/null)/postgres.h" ]; }

check_major() {
  [[ $1 =~ ^[1-9][0-9]$ ]] && (($1 >= oldest_postgres && $1 <= newest_postgres)) && return
  die "PostgreSQL version \"$1\" is not supported" "Choose a major version from $oldest_postgres to $newest_postgres."
}

# choose_postgres [MAJOR]: sets PG_CONFIG, pg_major and has_server. Uses PG_CONFIG, else an installed server, else apt's.
choose_postgres() {
  local wanted=${1:-}
  has_server=true
  [ -z "$wanted" ] || check_major "$wanted"
  PG_CONFIG=${PG_CONFIG:-$(find_pg_config "$wanted")}
  if [ -n "$PG_CONFIG" ]; then
    pg_major=$(major_of "$PG_CONFIG") || die "could not run \"$PG_CONFIG\"" "Set PG_CONFIG to the path of your server's pg_config."
    [ "${wanted:-$pg_major}" = "$pg_major" ] || die "PG_CONFIG belongs to PostgreSQL $pg_major, not $wanted" "Unset PG_CONFIG."
    PG_CONFIG=$("$PG_CONFIG" --bindir)/pg_config
  else
    update_apt
    pg_major=$(apt_major "postgresql${wanted:+-$wanted}")
    [ -n "$pg_major" ] || die "PostgreSQL${wanted:+ $wanted} is not installed, and apt's package lists do not have it" \
      "Add the PGDG repository or install the server with its headers (https://www.postgresql.org/download/linux/), or set PG_CONFIG."
    PG_CONFIG=/usr/lib/postgresql/$pg_major/bin/pg_config has_server=false
  fi
  check_major "$pg_major"
  export PG_CONFIG
}

plan_compiler() {
  if [[ $PG_CONFIG == /usr/lib/postgresql/* ]]; then
    plan_debian_packages libkrb5-dev libssl-dev
    plan_same_version libpq-dev libpq5
  fi
  plan_program "${CC:-gcc}" gcc
  plan_program make make
  plan_debian_packages libc6-dev
}

plan_server() {
  if [[ $PG_CONFIG == /usr/lib/postgresql/* ]]; then
    plan_debian_packages "postgresql-$pg_major"
    plan_same_version "postgresql-server-dev-$pg_major" "postgresql-$pg_major"
  elif ! has_headers "$PG_CONFIG"; then
    die "the server headers for $PG_CONFIG are not installed" "Install the development package, such as postgresql$pg_major-devel."
  fi
}

plan_postgres() {
  choose_postgres
  plan_server
  plan_compiler
}

plan_download() {
  plan_program curl curl
  plan_debian_packages ca-certificates libatomic1
  download_node=true
}

is_supported_node() { printf '%s\n' "$oldest_node" "$1" | sort --version-sort --check=quiet; }

# Uses the Node.js in PATH, else the official build. An older one is left alone, because other software may depend on it.
plan_node() {
  local version=0 directory
  if have node; then version=$(node --version 2>/dev/null | sed -nE 's/^v([0-9.]+).*/\1/p') || true; fi
  if is_supported_node "$version" && have npm; then return; fi
  directory=$(scripts/fetch-node.sh --where)
  [ -d "$directory" ] || plan_download
  export PATH=$directory/bin:$PATH
}

server_is_running() { grep -qsa "^/usr/lib/postgresql/$1/bin/postgres" /proc/[0-9]*/cmdline; }

check_plan() {
  local simulation major
  have apt-get || die "required software is missing: ${planned_packages[*]}" "Install it and run this script again."
  can_be_root || die "required packages are missing, and this user cannot install them" \
    "Run as root: apt-get install ${planned_packages[*]}"
  update_apt
  simulation=$(LC_ALL=C apt-get install --simulate --no-install-recommends --no-remove "${planned_packages[@]}" 2>&1) ||
    die "apt cannot install ${planned_packages[*]}:"$'\n'"$simulation"
  for major in $(sed -nE 's/^Inst postgresql-([0-9]+) \[.*/\1/p' <<<"$simulation"); do
    server_is_running "$major" || continue
    die "installing ${planned_packages[*]} would upgrade PostgreSQL and restart its servers" \
      "When a restart is acceptable, run: apt-get install ${planned_packages[*]}"
  done
}

install_planned() {
  [ ${#planned_packages[@]} = 0 ] || check_plan
  # The download is the step most likely to fail, so it precedes the large packages.
  if "$download_node"; then
    if [[ " ${planned_packages[*]} " =~ \ (curl|ca-certificates|libatomic1)\  ]]; then
      apt_install curl ca-certificates libatomic1
    fi
    scripts/fetch-node.sh >/dev/null
  fi
  if [[ " ${planned_packages[*]} " == *" postgresql-${pg_major:-} "* ]] && [ ! -e /etc/postgresql-common/createcluster.conf ]; then
    # Otherwise Debian would create and start a server on port 5432.
    as_root mkdir -p /etc/postgresql-common
    echo 'create_main_cluster = false' | as_root tee /etc/postgresql-common/createcluster.conf >/dev/null
  fi
  [ ${#planned_packages[@]} = 0 ] || apt_install "${planned_packages[@]}"
  planned_packages=() download_node=false
  hash -r
}
