#!/bin/bash
# Runs PgBouncer, its controller and, with --proxies, HAProxy, as the generated units do on a machine.
set -eu
directory=/var/run/postgresql/pooler
credentials=/var/run/postgresql/credentials

if [ -L "$credentials" ]; then
  echo "error: a node uses /var/run/postgresql; give the proxy a directory of its own" >&2
  exit 2
fi

# Registering the proxy takes a member's credentials, which PgBouncer must not be able to read.
rm -rf "$credentials"
(umask 077 && mkdir -p "$directory" "$credentials")
# PgBouncer's certificate outlasts a restart, because some drivers read the file that verifies it only once.
find "$directory" -mindepth 1 ! -name pooler.crt ! -name pooler.key -delete
# For the applications' copy of the CA. It is usually a volume that they share.
mkdir -p "$directory.public"
trap 'exit 0' TERM INT
pg_replica proxy container --directory "$directory" "$@" &
wait $!
rm -r "$credentials"
unset POSTGRES_PASSWORD PG_REPLICA_JOIN_SECRET PG_REPLICA_JOIN_TOKEN PG_REPLICA_PROXY_TOKEN
# Its help ends with success too.
[ -e "$directory/pgbouncer.ini" ] || exit 0

# SIGINT lets the running transactions finish. Before PgBouncer 1.23, the controller's RESUME cancels it, so it is repeated.
# Later versions would exit at once on a second one.
case $(pgbouncer --version) in "PgBouncer 1.1"?.* | "PgBouncer 1.2"[012].*) repeated=INT ;; *) repeated=0 ;; esac

ulimit -Sn 16384 2>/dev/null || true
while :; do pg_replica proxy follow --directory "$directory" || sleep 0.2; done &
haproxy=
# Until then, PgBouncer would refuse the clients from other hosts.
while grep -qs '^# The rules have not arrived' "$directory/hba.conf"; do sleep 0.2; done
if [ -e "$directory/haproxy.cfg" ]; then
  # Probes check PgBouncer, so it starts last, when HAProxy admits its clients.
  while grep -qs '^# The rules have not arrived' "$directory"/*.map; do sleep 0.2; done
  haproxy -W -S "$directory/master,mode,600" -p "$directory/haproxy.pid" -f "$directory/haproxy.cfg" &
  haproxy=$!
  until [ -S "$directory/worker" ]; do
    kill -0 $haproxy
    sleep 0.05
  done
fi
pgbouncer "$directory/pgbouncer.ini" &
pooler=$!
trap 'signal=INT; while kill -$signal $pooler 2>/dev/null; do signal=$repeated; sleep 0.2; done; exit 0' TERM INT
wait -n $pooler ${haproxy:+"$haproxy"}
