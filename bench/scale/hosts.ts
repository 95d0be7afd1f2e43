/** Gives each node its own directory at the tablespace's path, as separate machines would have. */
import { mkdirSync } from "node:fs";
import type { DemoHost } from "../../src/cli/demo/demo-cluster.js";
import { own } from "../../test/harness/installation.js";

const bindAndRun = 'mount --bind "$1" "$2" && shift 2 && exec setpriv "$@"';

/** The mount exists only in the namespace of the node's processes. */
export function hostWithSpace(name: string, space: string): DemoHost {
  const content = `${space}-${name}`;
  for (const directory of [space, content]) {
    mkdirSync(directory, { recursive: true, mode: 0o700 });
    own(directory);
  }
  return {
    address: "127.0.0.1",
    enter: (account) => {
      const namespaces = account === null ? ["--user", "--map-current-user", "--keep-caps", "--mount"] : ["--mount"];
      const user =
        account === null
          ? ["--ambient-caps=-all", "--inh-caps=-all"]
          : [`--reuid=${account.uid}`, `--regid=${account.gid}`, "--init-groups"];
      return ["unshare", ...namespaces, "sh", "-c", bindAndRun, "sh", content, space, ...user];
    },
  };
}
