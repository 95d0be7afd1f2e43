#!/bin/bash
# Sets the variables that come from the ConfigMap. In the pod template, every change of them would replace all pods.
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

# A restored cluster writes to the repository, so manifests that were copied to another namespace restore nothing.
if [ -s /chart/restore-option ] && [ -n "${PG_REPLICA_REPOSITORY:-}" ] && [ "$(</chart/namespace)" = "$CHART_NAMESPACE" ]; then
  PG_REPLICA_RESTORE="$PG_REPLICA_REPOSITORY $(</chart/restore-option)"
  # The promise names this Kubernetes cluster, as src/cli/container/kubernetes-origin.ts does, so it does not count in another.
  cluster=kubernetes-$(sha256sum /var/run/secrets/kubernetes.io/serviceaccount/ca.crt | cut -c1-12)
  if [ "$(</chart/replace-original)" = "$cluster" ]; then
    PG_REPLICA_RESTORE+=" --replace-original"
  elif [ ! -e "$PGDATA.node" ]; then
    echo "a restore continues the original's backups; if the original will never run again, set backup.replaceOriginal=$cluster"
  fi
  export PG_REPLICA_RESTORE
fi

read_destination() { echo "$(</chart/copied-to):$(</chart/moved-to)"; }
destination=$(read_destination)
case $destination in
  :) ;;
  "${CHART_NAMESPACE:-}:") export PG_REPLICA_COPIED_TO=$CHART_DOMAIN ;;
  ":${CHART_NAMESPACE:-}") export PG_REPLICA_MOVED_TO=$CHART_DOMAIN ;;
  kubernetes-*:) export PG_REPLICA_COPIED_TO=${destination%:} ;;
  :kubernetes-*) export PG_REPLICA_MOVED_TO=${destination#:} ;;
esac
# On a copied volume, the entry point waits for one of those variables, which only a new container can get.
restart_on_new_destination() {
  while sleep 2 && grep -qa pg_replica-entrypoint /proc/$$/cmdline; do
    [ "$(read_destination)" = "$destination" ] || kill $$
  done
}

# The subshells leave these processes to tini.
(restart_on_new_destination &)
(bash /chart/passwords.sh &)
(bash /chart/publish-ca.sh &)
# The entry point would warn that it ignores a new password, which passwords.sh applies.
[ ! -e "$PGDATA.node" ] || unset POSTGRES_PASSWORD_FILE

peers=()
for ((at = 0; at < count; at++)); do peers+=("$name-$at=$name-$at.$CHART_DOMAIN"); done
PG_REPLICA_PEERS=${peers[*]} exec pg_replica-entrypoint "$@"
