/** Finds out, while the server runs, whether this node can be upgraded. */
import { describeError } from "../../control/errors.js";
import { dataMajor, serverVersion } from "./binaries.js";
import { checkDatabases, databaseWarnings } from "./check-databases.js";
import {
  checkBackupTool,
  checkFiles,
  checkLauncher,
  checkRelease,
  checkSettings,
  checkSpace,
  installationWarnings,
} from "./check-machine.js";
import { checkNewServer } from "./check-server.js";
import { UpgradeError } from "./errors.js";
import { LiveServer } from "./live-server.js";
import { readBrief, requireBinaries } from "./preparation.js";
import { rehearse } from "./rehearsal.js";
import { createCluster, readOrigin } from "./scratch-cluster.js";
import { sortSlots } from "./slots.js";
import type { CheckRequest, LostSlot, NodeCheck, Problem } from "./types.js";
import { Workspace } from "./workspace.js";

/** Reports as many problems as it can at once, and leaves nothing behind. */
export async function checkUpgrade(request: CheckRequest, signal?: AbortSignal): Promise<NodeCheck> {
  const { node, target, isPrimary } = request;
  const from = dataMajor(node.pgdata) ?? 0;
  const problems: Problem[] = [...checkLauncher(), ...checkFiles(node, target.major)];
  const warnings: Problem[] = installationWarnings(node, from);
  let binaries: NodeCheck["binaries"] = null;
  let lostSlots: LostSlot[] = [];
  let rehearsalMs: number | null = null;
  const space = new Workspace(node.pgdata, "upgrade.check");
  const site = { root: space.root, signal };
  try {
    const next = { major: target.major, bindir: requireBinaries(node, target), pgdata: space.data };
    binaries = { bindir: next.bindir, version: serverVersion(next.bindir) ?? "" };
    await space.create();
    problems.push(...(await checkRelease(next.bindir, request.release)), ...(await checkSettings(node, next)));
    problems.push(...(await checkSpace(node, space, from, isPrimary)));
    problems.push(...(await checkBackupTool(node, target.major)));
    const server = await LiveServer.open(node, signal);
    if (isPrimary) {
      problems.push(...(await checkDatabases(server, from)));
      warnings.push(...(await databaseWarnings(server, from)));
      lostSlots = (await sortSlots(server, from)).lost;
    }
    if (problems.length === 0) {
      const origin = await readOrigin(server);
      await createCluster(site, next, node, origin);
      problems.push(...(await checkNewServer(site, { ...next, superuser: origin.superuser }, node, server)));
      if (problems.length === 0 && isPrimary && request.rehearses) {
        const brief = await readBrief(node, server, origin, next);
        rehearsalMs = await rehearse(site, space, { node, server, origin, brief });
      }
    }
  } catch (error) {
    signal?.throwIfAborted();
    problems.push({ problem: describeError(error), fix: error instanceof UpgradeError ? error.hint : "" });
  } finally {
    await space.remove();
  }
  return { binaries, problems, warnings, lostSlots, rehearsalMs };
}
