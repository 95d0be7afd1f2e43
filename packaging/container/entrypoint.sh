#!/bin/sh
# Creates the node if the volume has none, and then runs it; or runs the proxies. docs/reference/containers.md lists the variables.
set -eu

die() {
  echo "error: $1" >&2
  exit 2
}

# Root reads these files, because the server's user may have no access to them.
read_file_variables() {
  [ ! -f "${PG_REPLICA_JOIN_SECRET_FILE:-}" ] || export PG_REPLICA_JOIN_SOURCE="$(realpath -ms -- "$PG_REPLICA_JOIN_SECRET_FILE")"
  for name in POSTGRES_PASSWORD POSTGRES_USER POSTGRES_DB POSTGRES_INITDB_ARGS PG_REPLICA_JOIN_SECRET PG_REPLICA_JOIN_TOKEN PG_REPLICA_PROXY_TOKEN; do
    file=$(printenv "${name}_FILE") || continue
    [ -n "$file" ] || continue
    [ -z "$(printenv "$name")" ] || die "$name and ${name}_FILE are both set; use only one"
    value=$(cat -- "$file") || die "could not read ${name}_FILE"
    export "$name=$value"
    unset "${name}_FILE"
  done
}

# postgres can leave a link in the volume, which at the next start would lead root to the container's own files.
has_users_link() { namei --owners -- "$1" 2>/dev/null | grep '^ *l ' | grep -qv '^ *l root '; }

give_volume_to_postgres() {
  for path in "$volume" /var/run/postgresql ${POSTGRES_INITDB_WALDIR:+"$POSTGRES_INITDB_WALDIR"}; do
    has_users_link "$path" || mkdir -p "$path"
  done
  [ "$volume" = / ] || has_users_link "$volume" || chown postgres "$volume"
  for path in "$PGDATA" "$PGDATA".* /var/run/postgresql ${POSTGRES_INITDB_WALDIR:+"$POSTGRES_INITDB_WALDIR"}; do
    [ ! -e "$path" ] || has_users_link "$path" || PATH=/usr/bin:/bin find "$path" ! -user postgres -execdir chown -h postgres {} +
  done
}

give_proxy_to_postgres() {
  chown postgres /var/run/postgresql
  [ ! -d /var/run/postgresql/pooler.public ] || chown -h postgres /var/run/postgresql/pooler.public
}

become_postgres() {
  if [ "$1" = pooler ]; then give_proxy_to_postgres; else give_volume_to_postgres; fi
  HOME=$(getent passwd postgres | cut -d: -f6) exec setpriv --reuid=postgres --regid=postgres --init-groups "$0" "$@"
}

# initdb and libpq need a name for the user ID.
name_user() {
  getent passwd "$(id -u)" >/dev/null && return
  export NSS_WRAPPER_PASSWD=/var/run/postgresql/passwd NSS_WRAPPER_GROUP=/var/run/postgresql/group
  echo "postgres:x:$(id -u):$(id -g)::$volume:/bin/false" >"$NSS_WRAPPER_PASSWD"
  echo "postgres:x:$(id -g):" >"$NSS_WRAPPER_GROUP"
  export LD_PRELOAD="libnss_wrapper.so${LD_PRELOAD:+ $LD_PRELOAD}"
}

# Kubernetes makes all files writable for the pod's fsGroup, and PostgreSQL then refuses its directory and keys.
# A directory comes after its files, so an interrupted run is repeated.
make_private() {
  for path in "$PGDATA" "$PGDATA".*; do
    [ -e "$path" ] && [ -n "$(find "$path" -maxdepth 0 -user "$(id -u)" -perm -g+w)" ] || continue
    find "$path" -depth ! -type l -user "$(id -u)" -exec chmod go=,g-s {} +
  done
}

# The nodes name their credentials by a fixed path, which install.sh has linked to this one.
link_credentials() {
  mkdir -p "$volume" && (umask 077 && mkdir -p "$PGDATA.credentials") ||
    die "user $(id -u) cannot write to \"$volume\"; make that user the owner of the volume"
  ln -sfn "$PGDATA.credentials" /var/run/postgresql/credentials
}

# libpq would prefer PGPASSWORD to the replication role's password file, so only the init scripts get it.
prepare_volume() {
  script_password=${PGPASSWORD:-}
  unset PGPASSWORD
  PG_REPLICA_SCRIPT_PASSWORD=$script_password pg_replica container-node --script-runner /usr/local/bin/pg_replica-init-scripts -- "$@"
}

run_witness() {
  pg_replica container-witness
  forget_secrets
  exec pg_replica witness "$@"
}

# The agent reads the file again, so that a changed join secret needs no restart.
link_join_secret() {
  rm -f "$PGDATA.credentials/join.source"
  [ -z "${PG_REPLICA_JOIN_SOURCE:-}" ] || ln -s "$PG_REPLICA_JOIN_SOURCE" "$PGDATA.credentials/join.source"
}

forget_secrets() { unset POSTGRES_PASSWORD PG_REPLICA_JOIN_SECRET PG_REPLICA_JOIN_SOURCE PG_REPLICA_JOIN_TOKEN PG_REPLICA_PROXY_TOKEN; }

case ${1:--} in -*) set -- postgres "$@" ;; esac
case $1 in
  postgres | pg_replica)
    for argument; do
      case $argument in -\? | --help | -V | --version | --describe-config) exec "$@" ;; esac
    done ;;
  proxy) shift; set -- pooler --proxies --bind=127.0.0.1 "$@" ;;
  pooler | witness) ;;
  *) exec "$@" ;;
esac

PGDATA=$(realpath -ms -- "${PGDATA:?must name the data directory}")
volume=$(dirname "$PGDATA")
[ -z "${PG_REPLICA_PASSFILE:-}" ] ||
  die "PG_REPLICA_PASSFILE is no longer supported; keep the files mounted, and set PG_REPLICA_JOIN_SECRET instead (see \"Before upgrading\" in the changelog of 0.10.0)"
read_file_variables
[ "$(id -u)" != 0 ] || become_postgres "$@"
name_user
command=$1
shift
[ "$command" != pooler ] || exec pg_replica-pooler "$@"
make_private
link_credentials
[ "$command" != pg_replica ] || exec pg_replica "$@"
[ "$command" != witness ] || run_witness "$@"

prepare_volume "$@"
link_join_secret
forget_secrets
# The subshell leaves this process to tini, so that supervise has only children of its own.
[ ! -e "$PGDATA.restored" ] || (pg_replica container-restored "$PGDATA" &)
# Run supervise instead of postgres, so that the container survives a server crash and the agent can release its lease.
exec pg_replica supervise -D "$PGDATA"
