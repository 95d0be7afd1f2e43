#!/bin/sh
# Creates the node if its data directory is empty, and then runs it. Needs an init process (tini) to reap children.
#   PG_REPLICA_NODE_ID      name of the node (default: the host name)
#   PG_REPLICA_PEERS        name=host:7400,... of all nodes
#   PG_REPLICA_JOIN         host:7400 of a node to join; empty: create the cluster if all other nodes are empty
#   PG_REPLICA_NEW_CLUSTER  on: create it without waiting for the other nodes; for the first start only
#   PG_REPLICA_HOST         how the others reach this node (default: the host name)
#   PG_REPLICA_SECRET_FILE  the cluster's secret, mode 0600, owned by this user
#   PG_REPLICA_PASSFILE     password file of the superuser, for the other nodes' servers
#   PG_REPLICA_PWFILE       file with the superuser's password, for the first node
set -eu
: "${PGDATA:?must name the data directory}"
: "${PG_REPLICA_PEERS:?must name all nodes: name=host:7400,...}"
: "${PG_REPLICA_SECRET_FILE:?must name the file with the cluster secret}"
: "${PG_REPLICA_PASSFILE:?must name the password file}"
host=${PG_REPLICA_HOST:-$(hostname)}
port=${PGPORT:-5432}

# An empty directory may be a lost volume, so the peers decide whether this node joins or creates the cluster.
create_node() {
  set -- --node-id "${PG_REPLICA_NODE_ID:-$(hostname)}" --peers "$PG_REPLICA_PEERS" \
    --raft-port "${PG_REPLICA_RAFT_PORT:-7400}" --secret-file "$PG_REPLICA_SECRET_FILE"
  if [ -n "${PG_REPLICA_JOIN:-}" ]; then member=$(pg_replica discover "$@" --from "$PG_REPLICA_JOIN") || exit
  elif [ "${PG_REPLICA_NEW_CLUSTER:-}" = on ]; then member=
  else member=$(pg_replica discover "$@" --first) || exit
  fi
  set -- "$@" -D "$PGDATA" --port "$port" --http-port "${PG_REPLICA_HTTP_PORT:-8008}" \
    --advertise-dsn "host=$host port=$port user=postgres dbname=postgres passfile=$PG_REPLICA_PASSFILE"
  if [ -n "${PG_REPLICA_SOCKETS:-}" ]; then set -- "$@" --set "unix_socket_directories=$PG_REPLICA_SOCKETS"; fi
  if [ -n "$member" ]; then pg_replica join "$@" --from "$member"
  else pg_replica init "$@" --pwfile "${PG_REPLICA_PWFILE:?must name the file with the superuser's password}" || exit
  fi
}

# A member whose data directory was emptied has left PGDATA.node, and supervise clones it again.
if [ ! -e "$PGDATA/PG_VERSION" ] && [ ! -e "$PGDATA/pg_replica/meta" ] && [ ! -e "${PGDATA%/}.node" ]; then
  # The cluster may not have a primary yet.
  until create_node; do sleep 2; done
fi
# Run supervise instead of postgres, so that the container survives a server crash and the agent can release its lease.
exec pg_replica supervise -D "$PGDATA"
