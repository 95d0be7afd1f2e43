#!/bin/bash
# The preStop hook. Only the size of the StatefulSet tells a pod that is scaled away from one that will return.
set -u
# Kubernetes discards a hook's output.
[ ! -w /proc/1/fd/2 ] || exec >/proc/1/fd/2 2>&1

# The first three pods never leave, so the pods of any later installation include a member.
# With fewer, or without a StatefulSet, the whole cluster is being stopped.
size=$(pg_replica_node /chart/size.mjs) || exec pg_replica container-stop "$PGDATA"
((size >= 3)) || exec pg_replica container-stop "$PGDATA"
mapfile -t staying < <(seq -f "${PG_REPLICA_NODE_ID%-*}-%g" 0 $((size - 1)))
exec pg_replica container-stop "$PGDATA" "${staying[@]}"
