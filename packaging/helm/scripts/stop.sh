#!/bin/bash
# The preStop hook. Only the size of the StatefulSet tells a pod that is scaled away from one that will return.
set -u
# Kubernetes discards a hook's output.
[ ! -w /proc/1/fd/2 ] || exec >/proc/1/fd/2 2>&1

# The first three pods never leave, so the pods of any later installation include a member.
# With fewer, or without a StatefulSet, the whole cluster is being stopped.
until size=$(pg_replica_node /chart/size.mjs); do
  # A surplus pod that gives up keeps its vote.
  ((${PG_REPLICA_NODE_ID##*-} >= 3 && SECONDS < 30)) || exec pg_replica container-stop "$PGDATA"
  sleep 2
done
((size >= 3)) || exec pg_replica container-stop "$PGDATA"
mapfile -t staying < <(seq -f "${PG_REPLICA_NODE_ID%-*}-%g" 0 $((size - 1)))
exec pg_replica container-stop "$PGDATA" "${staying[@]}"
