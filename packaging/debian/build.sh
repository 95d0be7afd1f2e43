#!/usr/bin/env bash
# Builds only the Debian package: packaging/debian/build.sh [DIRECTORY]. See scripts/package.sh for more options.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
exec scripts/package.sh --format deb --output "${1:-dist}" "${@:2}"
