// Builds the .deb from the working tree on this machine, which is much quicker than in a container.
import { execFile } from "node:child_process";
import { readdirSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { major, temporaryDirectory } from "../../harness/installation.js";
import { withCompilerCache } from "../../support/compiler-cache.js";
import { cached, containerProblem, debian12, debian13 } from "./images.js";
import { execute, shell } from "./machine.js";
import { Repository, testRuntime } from "./repository.js";

// A package depends on the C library and the server version of the machine that built it.
const suite = /^VERSION_CODENAME=(.*)/m.exec(readFileSync("/etc/os-release", "utf8"))?.[1];
export const localRelease = [debian12, debian13].find((known) => known.suite === suite && known.major === major);

export const withLocalPackage = {
  skip: containerProblem || (localRelease === undefined && "needs Debian 12 or 13 with its own PostgreSQL version"),
};

let built: Promise<string> | undefined;

/** Returns a directory with the .deb, which is built once for each test file. */
export function localPackage(): Promise<string> {
  built ??= build();
  return built;
}

/** Returns a directory with the .deb for an application's host. */
export function localProxyPackage(): Promise<string> {
  return build("--proxy");
}

/** The same for a release whose npm packages are those of the working tree. It is built once. */
export function releasedProxyPackage(commit: string): Promise<string> {
  return cached(`${suite}-proxy-${commit.slice(0, 12)}`, async (output) => {
    const source = `${output}-source`;
    // With an older lock file, package.sh leaves the linked packages alone.
    await execute(
      shell(`mkdir '${source}'; git archive ${commit} | tar -xC '${source}'
        ln -s "$PWD/node_modules" '${source}'; touch -d @0 '${source}/package-lock.json'`),
    );
    await runPackageScript(source, output, ["--proxy"]);
  });
}

/** Returns a repository with both packages. The caller closes it. */
export async function localRepository(): Promise<Repository> {
  const directories = [await localPackage(), await localProxyPackage()];
  return Repository.withPackages(directories.flatMap((path) => readdirSync(path).map((name) => join(path, name))));
}

async function build(...options: string[]): Promise<string> {
  const output = temporaryDirectory();
  process.on("exit", () => rmSync(output, { recursive: true, force: true }));
  await runPackageScript(".", output, options);
  return output;
}

async function runPackageScript(source: string, output: string, options: readonly string[]): Promise<void> {
  const runtime = testRuntime();
  const release = `1.deb${localRelease?.number}`;
  const args = ["--format", "deb", "--fast", "--release", release, "--runtime", runtime, "--output", output];
  const env = { ...withCompilerCache, PGDG_MIRROR: "file:///missing" };
  await promisify(execFile)(`${source}/scripts/package.sh`, [...args, ...options], { env });
}
