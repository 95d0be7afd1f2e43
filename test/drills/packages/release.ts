// The complete release of the last commit, which scripts/release.sh builds once for all drills.
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { cached, sourceArchive } from "./images.js";
import { execute, shell } from "./machine.js";
import { createKey, Repository } from "./repository.js";

/** Returns a repository with a copy of that release. The caller closes it. */
export async function releasedRepository(): Promise<Repository> {
  const source = await sourceArchive();
  const prefix = process.env.PG_REPLICA_DRILL_NODE;
  const runtime = prefix ? `--runtime '${prefix}' --skip-node-check` : "";
  const directory = await cached(`release-${source.slice(-12)}`, async (path) => {
    mkdirSync(join(path, "source"), { recursive: true });
    await createKey(join(path, "secret.asc"));
    await execute(
      shell(`cd '${path}'; tar -C source -xf '${source}/source.tar'
        PGDG_MIRROR=file:///missing source/scripts/release.sh --allow-system-pgbouncer --key secret.asc --base-url http://127.0.0.1 --output public --fast ${runtime} \
          --all --suite bookworm --suite trixie
        rm -r source`),
    );
  });
  return Repository.copyOf(directory);
}
