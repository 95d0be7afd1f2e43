#!/bin/bash
# Runs beside the server, and publishes the cluster's CA whenever it changes. A pod that is not ready may have missed a rotation.
set -u
ca=/var/lib/pg_replica/ca.crt

published=''
while sleep 5; do
  # It is repeated every five minutes, because the ConfigMap may have been replaced.
  wanted="$(sha256sum $ca 2>&1) $((SECONDS / 300))"
  [ "$wanted" != "$published" ] && pg_replica-health &>/dev/null || continue
  if pg_replica_node /chart/publish-ca.mjs <$ca; then published=$wanted; else sleep 30; fi
done
