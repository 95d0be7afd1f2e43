#!/usr/bin/env bash
# Runs scripts/package.sh for each version of PostgreSQL: build-packages.sh [--pg=MAJOR...] OPTION...
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

versions=()
while [[ $1 == --pg=* ]]; do versions+=("$1"); shift; done
# Each run replaces the proxy's package, which suits every version.
for version in "${versions[@]:-}"; do scripts/package.sh --cluster ${version:+"$version"} "$@"; done
