#!/usr/bin/env bash
# Measures the CPU time and memory of the agent, its server-side work and supervise, with TLS: idle, polled and loaded.
# Patroni with etcd is measured in the same run if it is on this machine.
#   bench/footprint.sh [--json] [--nodes N] [--seconds N] [--alone] [--beside COMMIT]
# Exit code 0: the agent and supervise stay within their limits; 1: they do not; 2: they could not be measured.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/../scripts/lib/common.sh"

# The last line of standard output is the result.
prepare_everything >&2
PATH=$(scripts/debian-programs.sh --where):$PATH \
  node build/bench/resources/footprint.js --bindir "$("$PG_CONFIG" --bindir)" "$@"
