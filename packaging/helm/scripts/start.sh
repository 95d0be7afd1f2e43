#!/bin/bash
# Lists the pods in PG_REPLICA_PEERS. A list in the pod template would make every change of size replace all pods.
set -eu
name=${PG_REPLICA_NODE_ID%-*} ordinal=${PG_REPLICA_NODE_ID##*-}

is_idle() { grep -qw "$ordinal" /chart/idle-pods; }
! is_idle || echo 'not starting the server while this pod is in idlePods; run commands with "pg_replica-entrypoint pg_replica"'
while is_idle; do sleep 2; done

# "kubectl scale" adds pods that the chart does not count. The first pod must ask those too before it creates a cluster.
count=$(</chart/replicas)
count=$((count > ordinal ? count : ordinal + 1))
if [ "$ordinal" = 0 ] && [ ! -e "$PGDATA.node" ]; then
  until size=$(pg_replica_node /chart/size.mjs) && ((size > 0)); do sleep 2; done
  count=$((size > count ? size : count))
fi

peers=()
for ((at = 0; at < count; at++)); do peers+=("$name-$at=$name-$at.$CHART_DOMAIN"); done
PG_REPLICA_PEERS=${peers[*]} exec pg_replica-entrypoint "$@"
