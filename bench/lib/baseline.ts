/** Installs another commit of pg_replica, so that a benchmark can measure both in one run. */
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { buildRelease, Installation } from "../../test/integration/upgrade/installation.js";

const output = (program: string, ...args: string[]): string => execFileSync(program, args, { encoding: "utf8" }).trim();

/** Makes a private copy of PostgreSQL under `directory`. The build is cached. */
export async function installCommit(commit: string, directory: string): Promise<{ bindir: string; bundle: string }> {
  const build = await buildRelease(output("git", "rev-parse", "--verify", `${commit}^{commit}`));
  const installation = new Installation(join(directory, "baseline"));
  await installation.create();
  await installation.install(build);
  const { bindir } = installation;
  return { bindir, bundle: join(output(join(bindir, "pg_config"), "--sharedir"), "pg_replica/pg_replica.mjs") };
}
