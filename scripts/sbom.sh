#!/usr/bin/env bash
# Prints the bundled packages as CycloneDX JSON.
#   scripts/sbom.sh > pg_replica.cdx.json
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
exec npm sbom --omit dev --package-lock-only --sbom-format cyclonedx
