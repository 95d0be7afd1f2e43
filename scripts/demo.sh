#!/usr/bin/env bash
# Installs pg_replica and runs a three-node cluster on this machine, in a temporary directory and on free ports.
#   scripts/demo.sh              display the cluster until Ctrl-C
#   scripts/demo.sh --failover   kill the primary twice under load, and check every acknowledged commit
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/lib/common.sh"

for argument; do
  case $argument in
    -h | --help) usage scripts/demo.sh; exit ;;
    --failover | --quorum | --directory | --directory=* | --bindir | --bindir=*) ;;
    -*) die "unrecognized option \"$argument\"" "Try scripts/demo.sh --help." ;;
  esac
done
prepare_everything
bindir=$("$PG_CONFIG" --bindir)
exec "$bindir/pg_replica" demo --bindir "$bindir" "$@"
