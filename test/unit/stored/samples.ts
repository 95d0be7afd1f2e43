// Unpacks the files that each release has written. test/stored/generate.mjs has made them with that release's own code.
import assert from "node:assert/strict";
import fs, { chmodSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { basename, join } from "node:path";
import { type TestContext, test } from "node:test";
import { brotliDecompressSync } from "node:zlib";
import { temporaryDir } from "../storage/helpers.js";

const directory = "test/stored/releases";
export const releases = readdirSync(directory).map((name) => basename(name, ".json"));

/** A directory has only a mode. */
interface PackedFile {
  readonly mode?: string;
  readonly text?: string;
  readonly brotli?: string;
  readonly link?: string;
}

export interface Sample<Given> {
  readonly t: TestContext;
  /** A temporary directory with the files. */
  readonly root: string;
  /** The values that the release was told to store. */
  readonly given: Given;
  /** The last release that has written or converted the files. */
  readonly release: string;
  /** True if the files were first written by that release or a later one. */
  isSince(version: string): boolean;
}

export const isAtLeast = (release: string, version: string) =>
  release.localeCompare(version, "en", { numeric: true }) >= 0;

/** From this release on, some samples of an earlier one are also kept as converted. See test/stored/migrated.mjs. */
const migrated = {
  since: "0.10.0",
  origin: "0.4.0",
  samples: ["cluster", "rejoin", "clone", "swap", "notes", "pooler"],
};

/**
 * Declares a test for each release from `since` on. It fails if that release lacks the sample. The releases after `until` no longer
 * write such files, and only convert them.
 */
export function testSample<Given>(
  title: string,
  { sample, since, until }: { readonly sample: string; readonly since: string; readonly until?: string },
  check: (sample: Sample<Given>) => Promise<void> | void,
): void {
  const declare = (release: string, origin: string) => {
    const suffix = origin === release ? "" : ` of ${origin}`;
    test(`${release}${suffix && `, with the files${suffix}`}: ${title}`, async (t) => {
      const root = await temporaryDir(t);
      const { samples } = JSON.parse(
        readFileSync(join(directory, `${release}.json`), "utf8").replaceAll("/@ROOT@", root),
      );
      const { given, files } = samples[sample + suffix] ?? assert.fail(`there is no sample "${sample}${suffix}"`);
      for (const [path, file] of Object.entries<PackedFile>(files)) unpack(join(root, path), file);
      await check({ t, root, given, release, isSince: (version) => isAtLeast(origin, version) });
    });
  };
  const isMigrated = migrated.samples.includes(sample) && isAtLeast(migrated.origin, since);
  for (const release of releases.filter((release) => isAtLeast(release, since))) {
    if (until === undefined || isAtLeast(until, release)) declare(release, release);
    if (isMigrated && isAtLeast(release, migrated.since)) declare(release, migrated.origin);
  }
}

function unpack(path: string, { mode = "", text, brotli, link }: PackedFile): void {
  const content = brotli === undefined ? text : brotliDecompressSync(Buffer.from(brotli, "base64"));
  if (link !== undefined) symlinkSync(link, path);
  else if (content === undefined) mkdirSync(path);
  else writeFileSync(path, content);
  if (link === undefined) chmodSync(path, mode);
}

/** For the rest of the test, reads of the product's fixed paths, such as /etc/pg_replica, go to the sample. */
export function redirectFixedPaths({ t, root }: Pick<Sample<unknown>, "t" | "root">): void {
  const redirect = (module: object, name: string) => {
    const functions = module as Record<string, (...args: unknown[]) => unknown>;
    const original = functions[name]!;
    t.mock.method(functions, name, (path: unknown, ...rest: unknown[]) =>
      original(/^\/(etc|var\/lib)(\/|$)/.test(String(path)) ? join(root, String(path)) : path, ...rest),
    );
  };
  for (const name of ["existsSync", "openSync", "readdirSync"]) redirect(fs, name);
  redirect(fs.promises, "open");
  syncBuiltinESMExports();
  t.after(() => {
    t.mock.restoreAll();
    syncBuiltinESMExports();
  });
}

/** Asserts that `actual` has every value of `stored`. It may have gained fields, but a list must keep its length. */
export function assertKeeps(actual: unknown, stored: unknown): void {
  assert.deepEqual(reducedTo(stored, actual), stored);
}

function reducedTo(shape: unknown, value: unknown): unknown {
  if (typeof shape !== "object" || shape === null || typeof value !== "object" || value === null) return value;
  const field = (object: object, key: string | number) => (object as Record<string, unknown>)[key];
  if (Array.isArray(value)) return value.map((item, at) => reducedTo(field(shape, at), item));
  return Object.fromEntries(Object.keys(shape).map((key) => [key, reducedTo(field(shape, key), field(value, key))]));
}
