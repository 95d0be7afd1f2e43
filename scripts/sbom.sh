#!/usr/bin/env bash
# Prints the bundled packages as CycloneDX JSON. It also lists the given versions of Node.js and PgBouncer.
#   scripts/sbom.sh [NODE_VERSION [PGBOUNCER_VERSION...]] > pg_replica.cdx.json
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# shellcheck disable=SC2016
npm sbom --omit dev --package-lock-only --sbom-format cyclonedx | node -e '
  const bom = JSON.parse(require("fs").readFileSync(0, "utf8"));
  const [node, ...pgbouncers] = process.argv.slice(1);
  const programs = [
    ["node", "nodejs:node.js", node],
    ...[...new Set(pgbouncers)].map((version) => ["pgbouncer", "pgbouncer:pgbouncer", version]),
  ];
  for (const [name, product, version] of programs.filter(([, , version]) => version)) {
    const ref = `${name}@${version}`;
    bom.components.push({
      "bom-ref": ref,
      type: "application",
      name,
      version,
      purl: `pkg:generic/${ref}`,
      cpe: `cpe:2.3:a:${product}:${version}:*:*:*:*:*:*:*`,
    });
    bom.dependencies.find((entry) => entry.ref === bom.metadata.component["bom-ref"]).dependsOn.push(ref);
  }
  console.log(JSON.stringify(bom, null, 2));' -- "$@"
