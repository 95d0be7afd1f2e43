// The root file systems and packages that the package tests share. Each is built once and kept in the cache.
import { execFileSync, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdirSync, mkdtempSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { cache, execute, type Image, Machine, shell } from "./machine.js";
import { nodeMirror } from "./node-mirror.js";

export const debian12 = { suite: "bookworm", name: "Debian 12", number: 12, major: 15 };
export const debian13 = { suite: "trixie", name: "Debian 13", number: 13, major: 17 };
export type Release = typeof debian12;

const tools = ["debootstrap", "eatmydata", "systemd-nspawn"];
const canRun = process.getuid?.() === 0 && spawnSync("which", tools).status === 0;
const selected = process.env.PG_REPLICA_DRILL_SUITE;

/** Why containers cannot run on this machine, or false if they can. */
export const containerProblem = !canRun && "needs root and the packages debootstrap, eatmydata and systemd-container";

/** Test options that skip a drill which cannot run here, or which PG_REPLICA_DRILL_SUITE excludes. */
export function on({ suite }: Release): { readonly skip: string | false } {
  return {
    skip: containerProblem || (selected !== undefined && selected !== suite && `only ${selected} was selected`),
  };
}

/**
 * `create` makes the directory at the path that it is given. An interrupted run leaves no partial entry.
 * Test files that need the same entry wait for the first one to make it.
 */
export async function cached(name: string, create: (path: string) => Promise<unknown>): Promise<string> {
  const path = join(cache, name);
  if (existsSync(path)) return path;
  mkdirSync(cache, { recursive: true });
  const unlock = await lock(`${path}.lock`);
  const work = mkdtempSync(join(cache, "partial-"));
  try {
    if (existsSync(path)) return path;
    await create(join(work, name));
    renameSync(join(work, name), path);
    return path;
  } finally {
    unlock();
    rmSync(work, { recursive: true });
  }
}

/** Waits for the lock, which ends at the latest with this process. Returns a function that releases it. */
async function lock(file: string): Promise<() => void> {
  const holder = spawn("flock", [file, "sh", "-c", "echo && exec cat"], { stdio: ["pipe", "pipe", "inherit"] });
  await Promise.race([
    once(holder.stdout, "data"),
    once(holder, "exit").then(() => Promise.reject(new Error(`could not lock file "${file}"`))),
  ]);
  return () => void holder.stdin.end();
}

/** A minimal installation, with no compiler, Node.js, PostgreSQL, curl or systemd. */
export async function freshImage({ suite }: Release): Promise<Image> {
  const debootstrap = ["unshare", "--mount", "eatmydata", "debootstrap", "--variant=minbase", suite];
  return [await cached(suite, (path) => execute([...debootstrap, path]))];
}

/** Returns a minimal installation with a change, which is made once and cached under the name `kind`. */
export async function derive(
  release: Release,
  kind: string,
  change: (machine: Machine) => Promise<unknown>,
  mounts: Readonly<Record<string, string>> = {},
): Promise<Image> {
  const base = await freshImage(release);
  const layer = await cached(`${release.suite}-${kind}`, async (path) => {
    const machine = new Machine(base, mounts);
    try {
      await change(machine);
      renameSync(machine.files, path);
    } finally {
      await machine.destroy();
    }
  });
  return [layer, ...base];
}

/** A minimal installation that can boot. */
export function bootableImage(release: Release): Promise<Image> {
  return derive(release, "bootable", (machine) =>
    machine.run("apt-get update && apt-get install -y --no-install-recommends systemd dbus"),
  );
}

/** A bootable installation with PostgreSQL and pgBackRest, on which the package is installed quickly. */
export function databaseImage(release: Release): Promise<Image> {
  return bootableWith(release, "database", `postgresql-${release.major} pgbackrest openssl iproute2`);
}

/** The same for the package of an application's host. */
export function applicationImage(release: Release): Promise<Image> {
  return bootableWith(release, "application", "haproxy pgbouncer postgresql-common openssl");
}

function bootableWith(release: Release, kind: string, names: string): Promise<Image> {
  return derive(release, kind, (machine) =>
    machine.run(`apt-get update && apt-get install -y --no-install-recommends systemd dbus ${names}`),
  );
}

/** A machine on which scripts/install.sh has run, so that it has the build tools. */
export async function builderImage(release: Release): Promise<Image> {
  return derive(release, "builder", (machine) => inSource(machine, "scripts/install.sh"), {
    "/source": await sourceArchive(),
  });
}

/** Saves `builderImage` the work of repeating what `machine` has done. The machine cannot be used afterwards. */
export async function donateBuilder({ suite }: Release, machine: Machine): Promise<void> {
  await cached(`${suite}-builder`, async (path) => renameSync(machine.files, path));
}

/** A directory with `source.tar`, which holds the last commit. */
export function sourceArchive(commit = process.env.PG_REPLICA_DRILL_COMMIT ?? "HEAD"): Promise<string> {
  const id = execFileSync("git", ["rev-parse", "--short=12", commit], { encoding: "utf8" }).trim();
  return cached(`source-${id}`, (path) =>
    execute(shell(`mkdir '${path}' && git archive -o '${path}/source.tar' ${id}`)),
  );
}

/** Runs a script in a clean copy of the archive mounted at /source. */
export async function inSource(machine: Machine, script: string): Promise<string> {
  const mirror = await nodeMirror();
  return machine.run(`rm -rf /root/src; mkdir /root/src; cd /root/src; tar -xf /source/source.tar
    ${mirror}
    ${script}`);
}

/** Runs a script that writes to /out on a builder, and returns a directory with those files. */
export async function built(release: Release, script: string, commit?: string): Promise<string> {
  const source = await sourceArchive(commit);
  return cached(`${release.suite}-packages-${source.slice(-12)}`, async (path) => {
    const machine = new Machine(await builderImage(release), { "/source": source });
    try {
      await inSource(machine, script);
      renameSync(join(machine.files, "out"), path);
    } finally {
      await machine.destroy();
    }
  });
}
