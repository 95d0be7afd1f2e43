#!/usr/bin/env bash
# Checks the bundled packages for known vulnerabilities and unreviewed licences. If the registry has no audit service,
# the script says so and checks only the licences.
#   scripts/audit.sh             reports the findings
#   scripts/audit.sh --strict    also fails without an audit, on high or critical findings, and if Debian has a newer
#                                Node.js than the packages; use it for a release
#
# The tests do not use --strict, because a new advisory must not make unchanged code fail.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/lib/common.sh"
source scripts/lib/private-apt.sh
source scripts/lib/node-check.sh

case $* in "" | --strict) ;; *) die "unknown argument \"$*\"" "The only option is --strict." ;; esac
if [ "${1:-}" = --strict ]; then
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  check_node die "$(pinned_node)"
fi
node scripts/licences.mjs --check
scripts/sbom.sh | node -e '
  const bom = JSON.parse(require("fs").readFileSync(0, "utf8"));
  if (bom.bomFormat !== "CycloneDX" || bom.components.length === 0) throw new Error("the SBOM is empty");
  console.log(`SBOM: ${bom.components.length} packages`);'
report=$(timeout 60 npm audit --omit dev --package-lock-only --json 2>/dev/null) || true
node -e '
  let report = {};
  try { report = JSON.parse(process.argv[1]); } catch { /* no answer */ }
  const found = report.metadata?.vulnerabilities;
  const isStrict = process.argv[2] === "--strict";
  if (!Number.isInteger(found?.critical + found?.high)) {
    if (isStrict) console.error("error: the packages were not audited\nhint: Use a registry that answers \"npm audit\".");
    else console.log("not audited: the registry does not answer");
    process.exit(isStrict ? 1 : 0);
  }
  console.log(`known vulnerabilities: ${found.total} (critical ${found.critical}, high ${found.high})`);
  process.exit(isStrict && found.critical + found.high > 0 ? 1 : 0);' "$report" "${1:-}"
