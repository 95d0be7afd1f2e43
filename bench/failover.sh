#!/usr/bin/env bash
# Time from a fault to the first acknowledged write of a client, compared with bare PostgreSQL in the same run.
#   bench/failover.sh [--json] [--rounds N] [--cause postmaster|host|silent|hung|disk|switchover|all] [--nodes N]
#                     [--failover-timeout-ms N] [--async]
#   bench/failover.sh --busy [--json] [--resume] [--help]   under load, beside bare PostgreSQL and Debian 13's Patroni
#   bench/failover.sh --sick [--json] [--resume] [--help]   with volumes that crawl or hang, beside the same Patroni
# Exit code 0: within budget; 1: over budget; 2: it could not be measured.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/../scripts/lib/common.sh"

# The last line of standard output is the result.
prepare_everything >&2
program=failover
[[ " $* " != *" --busy "* ]] || program=busy
[[ " $* " != *" --sick "* ]] || program=sick
template=()
if [[ $program != failover ]] && have apt-get && [[ $* != *--systems* || $* = *patroni* ]]; then
  programs=$(scripts/debian-programs.sh patroni)
  PATH=$programs:$PATH
  [[ $program != sick ]] || template=(--patroni-template "$programs/../patroni/usr/share/doc/patroni/examples/haproxy.cfg")
fi
exec node "build/bench/$program/main.js" --bindir "$("$PG_CONFIG" --bindir)" "${template[@]}" "$@"
