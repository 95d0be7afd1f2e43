/** `join --from-repository`. */
import { join } from "node:path";
import { findAgent, type TargetOptions } from "../../../cli/client/agent-client.js";
import { type CloneOptions, requireRoomToClone } from "../../../postgres/bootstrap/clone.js";
import { installNodeConfig } from "../adapters/config-file.js";
import { configFileName } from "../state/shell-commands.js";
import { cloneFromRepository, walSinceBackup } from "../tasks/clone.js";
import { requireSupported } from "../tasks/pgbackrest.js";

/** Asks the cluster for its repository. Returns the function that fills the clone's staging directory. */
export async function repositoryFiller(
  node: TargetOptions & { readonly pgdata: string; readonly from: string },
  cluster: { readonly systemIdentifier: string; readonly serverMajor: number },
): Promise<NonNullable<CloneOptions["fill"]>> {
  const settings = await (await findAgent({ ...node, host: node.from })).call("getRepository");
  await requireSupported(cluster.serverMajor);
  return async (directory, { sourceDsn, bindir, onProgress, log = () => {} }, lockFd) => {
    const configFile = join(node.pgdata, configFileName);
    await installNodeConfig(settings, { pgdata: node.pgdata });
    const { systemIdentifier } = cluster;
    const walBytes = await walSinceBackup({ configFile }, { sourceDsn, systemIdentifier });
    await requireRoomToClone({ pgdata: node.pgdata, sourceDsn, walBytes, log });
    await cloneFromRepository(
      { configFile },
      { directory, bindir, lockFd, onProgress, log, sourceDsn, systemIdentifier },
    );
  };
}
