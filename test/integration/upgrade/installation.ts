// Private copies of the PostgreSQL installation, so that each node of a cluster can run its own release of pg_replica.
import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { cp, mkdir, mkdtemp, readdir, rename, rm, symlink } from "node:fs/promises";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { bindir, pgConfig, pgConfigPath, testCache } from "../../harness/installation.js";

const run = promisify(execFile);
const repository = fileURLToPath(new URL("../../../../", import.meta.url));
const [libdir, pkglibdir, sharedir] = [pgConfig("--libdir"), pgConfig("--pkglibdir"), pgConfig("--sharedir")];

/** The root directory under which the build being tested is installed. */
export const currentBuild = "/";

/** Builds a commit of this repository, unless it is cached. @returns the root directory (DESTDIR) of its files */
export async function buildRelease(commit: string): Promise<string> {
  const cache = join(testCache, "releases");
  const root = join(cache, `${commit}${pkglibdir.replaceAll("/", "-")}`);
  if (existsSync(root)) return root;
  await mkdir(cache, { recursive: true });
  const cwd = await mkdtemp(join(cache, "source-"));
  try {
    await extract(commit, cwd);
    await run("npm", ["ci", "--include=dev", "--ignore-scripts", "--prefer-offline", "--no-audit", "--no-fund"], {
      cwd,
    });
    await run(process.execPath, ["scripts/bundle.mjs"], { cwd });
    await run("make", ["-s", "install", "with_llvm=no", `PG_CONFIG=${pgConfigPath}`, `DESTDIR=${cwd}/root`], { cwd });
    await rename(join(cwd, "root"), root);
    return root;
  } finally {
    await rm(cwd, { recursive: true, force: true });
  }
}

async function extract(commit: string, directory: string): Promise<void> {
  const archive = join(directory, "source.tar");
  await run("git", ["archive", "--output", archive, commit], { cwd: repository }).catch((error: Error) => {
    throw new Error(
      `could not read commit ${commit} from the git history: ${error.message.trim()}\n` +
        'This test builds the previous release from source. Run it in a full clone, or run "git fetch --unshallow".',
    );
  });
  await run("tar", ["-xf", archive, "-C", directory]);
}

const agentDirectory = join(sharedir, "pg_replica", "agent");
const isOurs = (name: string) => /^(pg_replica|launcher\.)/.test(name);

/** PostgreSQL finds its libraries and shared files relative to its executable, so a copy works in any directory. */
export class Installation {
  readonly bindir: string;
  readonly #root: string;

  constructor(root: string) {
    this.#root = root;
    this.bindir = join(root, bindir);
  }

  /** Copies PostgreSQL without pg_replica. */
  async create(): Promise<void> {
    for (const name of await readdir(bindir)) {
      if (isOurs(name) || !/^(postgres|initdb|psql|pg_\w+)$/.test(name)) continue;
      await cp(join(bindir, name), join(this.bindir, name), { dereference: true });
    }
    await this.#linkEntries(join(sharedir, "extension"));
    await this.#linkEntries(sharedir);
    await this.#linkEntries(pkglibdir);
    // Some builds find libpq through a relative run path.
    if (existsSync(libdir)) await this.#linkEntries(libdir);
  }

  /** Replaces pg_replica's files as a package manager does: running processes keep the files they have loaded. */
  async install(build: string): Promise<void> {
    for (const directory of [pkglibdir, join(sharedir, "extension"), join(sharedir, "pg_replica"), agentDirectory]) {
      // An older release leaves the agent's directory alone, as its "make install" does.
      if (directory === agentDirectory && !existsSync(join(build, directory))) continue;
      for (const entry of await readdir(join(build, directory), { withFileTypes: true })) {
        if (entry.isDirectory() || !(isOurs(entry.name) || directory === agentDirectory)) continue;
        const target = join(this.#root, directory, entry.name);
        await cp(join(build, directory, entry.name), `${target}.new`, { dereference: true });
        await rename(`${target}.new`, target);
      }
    }
  }

  async #linkEntries(directory: string): Promise<void> {
    const target = join(this.#root, directory);
    await mkdir(target, { recursive: true });
    const present = new Set(await readdir(target));
    for (const name of await readdir(directory)) {
      if (!isOurs(name) && !present.has(name)) await symlink(join(directory, name), join(target, name));
    }
  }
}
