// The samples of an earlier release, after this release has converted them. A node keeps such files, and they differ from those
// that either release writes. Release 0.4.0 is the last one that needs every conversion of a journal and of the secrets' files.
import { chmodSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { brotliDecompressSync } from "node:zlib";

const origin = "0.4.0";

/** Returns the values that the earlier release was given. */
function unpack(name, root) {
  const text = readFileSync(new URL(`releases/${origin}.json`, import.meta.url), "utf8");
  const { given, files } = JSON.parse(text.replaceAll("/@ROOT@", root)).samples[name];
  for (const [file, { mode, text, brotli, link }] of Object.entries(files)) {
    const path = join(root, file);
    const content = brotli === undefined ? text : brotliDecompressSync(Buffer.from(brotli, "base64"));
    if (link !== undefined) symlinkSync(link, path);
    else if (content === undefined) mkdirSync(path);
    else writeFileSync(path, content);
    if (link === undefined) chmodSync(path, mode);
  }
  return given;
}

const directoriesIn = (root) =>
  readdirSync(root, { withFileTypes: true }).flatMap((entry) => (entry.isDirectory() ? join(root, entry.name) : []));

async function stateDirectories(release, root) {
  for (const stateDir of directoriesIn(root)) await release.call("migrateLocked", { stateDir });
}

async function dataDirectories(release, root) {
  for (const pgdata of directoriesIn(root)) {
    const files = { stateDir: join(pgdata, "pg_replica"), pgdata, configFile: join(pgdata, "postgresql.conf") };
    await release.call("migrateLocked", files);
  }
}

const migrations = {
  cluster: stateDirectories,
  rejoin: dataDirectories,
  clone: dataDirectories,
  swap: dataDirectories,
  notes: dataDirectories,
  pooler: (release, root) => release.call("migrateDirectory", join(root, "pooler")),
};

export const migratedSamples = Object.fromEntries(
  Object.entries(migrations).map(([name, migrate]) => [
    `${name} of ${origin}`,
    async (release, root) => {
      if (!release.isAtLeast("0.10.0")) return null;
      const given = unpack(name, root);
      await migrate(release, root);
      return given;
    },
  ]),
);
