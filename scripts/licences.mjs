// The packages that the bundle is made of, with their licences: writes docs/reference/licences.md, or with --check says what is not
// true in it any more. A licence that is not on the list below is refused: somebody has to read it first.
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";

const root = new URL("..", import.meta.url);
const allowed = new Set(["MIT", "ISC", "BSD-2-Clause", "BSD-3-Clause", "Apache-2.0", "0BSD", "PostgreSQL"]);
const target = fileURLToPath(new URL("docs/reference/licences.md", root));

const lock = JSON.parse(readFileSync(new URL("package-lock.json", root), "utf8"));
const rows = Object.entries(lock.packages)
  .filter(
    ([path, entry]) =>
      path !== "" && entry.dev !== true && entry.devOptional !== true && entry.optional !== true && entry.peer !== true,
  )
  .map(([path, entry]) => ({
    name: path.replace(/^.*node_modules\//, ""),
    version: entry.version,
    licence: entry.license ?? installedLicence(path),
  }))
  .sort((a, b) => (a.name < b.name ? -1 : a.name > b.name ? 1 : a.version < b.version ? -1 : 1));

function installedLicence(path) {
  const manifest = new URL(`${path}/package.json`, root);
  return existsSync(manifest) ? (JSON.parse(readFileSync(manifest, "utf8")).license ?? "unknown") : "unknown";
}

const refused = rows.filter(({ licence }) => !allowed.has(licence));
for (const { name, version, licence } of refused)
  console.error(`${name} ${version}: the licence "${licence}" was not judged`);

const text = [
  "# Licences",
  "",
  "pg_replica is under the PostgreSQL Licence and bundles the packages below. `scripts/sbom.sh` lists them in CycloneDX format.",
  "The standalone executable also contains Node.js, so distribute it with the Node.js LICENSE file.",
  "",
  "| package | version | licence |",
  "|---|---|---|",
  ...rows.map(({ name, version, licence }) => `| ${name} | ${version} | ${licence} |`),
  "",
].join("\n");

if (process.argv.includes("--check")) {
  const current = existsSync(target) ? readFileSync(target, "utf8") : "";
  if (current !== text) console.error("docs/reference/licences.md is out of date: run node scripts/licences.mjs");
  process.exitCode = current === text && refused.length === 0 ? 0 : 1;
} else {
  writeFileSync(target, text);
  process.exitCode = refused.length === 0 ? 0 : 1;
}
