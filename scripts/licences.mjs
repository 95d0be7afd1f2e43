// Lists the licences of the bundled packages, and rejects any licence that has not been reviewed.
//   node scripts/licences.mjs             write docs/reference/licences.md
//   node scripts/licences.mjs --check     fail if that page is out of date
//   node scripts/licences.mjs --notices   write the full texts to dist/THIRD-PARTY-NOTICES
import { existsSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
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
    path,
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
  console.error(`${name} ${version}: the licence "${licence}" has not been reviewed`);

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

/** Some packages have their licence only at the end of the README. */
function notice({ path, name, version, licence }) {
  const folder = new URL(`${path}/`, root);
  const read = (pattern) =>
    readdirSync(folder)
      .filter((file) => pattern.test(file))
      .map((file) => readFileSync(new URL(file, folder), "utf8"))
      .join("\n");
  const terms = read(/^(licen[cs]e|notice|copying)/i) || /^#+ *licen[cs]e.*/ims.exec(read(/^readme/i))?.[0];
  if (!terms) throw new Error(`${name} ${version} has no licence text`);
  return `==== ${name} ${version} (${licence})\n\n${terms.trim()}\n`;
}

if (process.argv.includes("--notices")) {
  writeFileSync(new URL("dist/THIRD-PARTY-NOTICES", root), rows.map(notice).join("\n"));
} else if (process.argv.includes("--check")) {
  const current = existsSync(target) ? readFileSync(target, "utf8") : "";
  if (current !== text) console.error("docs/reference/licences.md is out of date: run node scripts/licences.mjs");
  process.exitCode = current === text && refused.length === 0 ? 0 : 1;
} else {
  writeFileSync(target, text);
  process.exitCode = refused.length === 0 ? 0 : 1;
}
