/** Finds out, while the server runs, whether this node can be upgraded. */

import pg from "pg";
import { describeError } from "../../../control/errors.js";
import type { StaleIndex } from "../../../postgres/checks/stale-indexes.js";
import { parseList, readStartSettings } from "../../../postgres/config/start-settings.js";
import { dataMajor } from "../../../postgres/formats/versions.js";
import { NoBinariesError, serverVersion } from "../../../postgres/generation/binaries.js";
import { checkDatabases, databaseWarnings, readHoldings } from "./check-databases.js";
import {
  checkBackupTool,
  checkFiles,
  checkLauncher,
  checkRelease,
  checkSettings,
  checkSpace,
  installationWarnings,
} from "./check-machine.js";
import { UpgradeError } from "./errors.js";
import { compareInstallations, type Differences, filesInUse } from "./installation.js";
import { LiveServer } from "./live-server.js";
import { lockWarnings } from "./lock-limit.js";
import { readSpec, requireBinaries } from "./preparation.js";
import { rehearse } from "./rehearsal.js";
import { type Cluster, createCluster, readOrigin, tryStart, withScratchServer } from "./scratch-cluster.js";
import { sortSlots } from "./slots.js";
import type { CheckRequest, LostSlot, NodeCheck, NodeFiles, Problem } from "./types.js";
import { runUpgradeTool, sessionEnvironment, type ToolContext } from "./workers.js";
import { Workspace } from "./workspace.js";

/** Reports as many problems as it can at once, and leaves nothing behind. */
export async function checkUpgrade(request: CheckRequest, signal?: AbortSignal): Promise<NodeCheck> {
  const { node, target, isPrimary } = request;
  const from = dataMajor(node.pgdata) ?? 0;
  const problems: Problem[] = [...checkLauncher(), ...checkFiles(node, target.major)];
  const warnings: Problem[] = installationWarnings(node);
  let binaries: NodeCheck["binaries"] = null;
  let lostSlots: LostSlot[] = [];
  let holdings: NodeCheck["holdings"];
  let staleIndexes: NodeCheck["staleIndexes"];
  let rehearsalMs: number | null = null;
  const space = new Workspace(node.pgdata, "upgrade.check");
  const context = { root: space.root, signal };
  try {
    const next = { major: target.major, bindir: requireBinaries(node, target), pgdata: space.data };
    binaries = { bindir: next.bindir, version: serverVersion(next.bindir) ?? "" };
    await space.create();
    problems.push(...(await checkRelease(next.bindir, request.release)), ...(await checkSettings(node, next)));
    problems.push(...(await checkSpace(node, space, from, isPrimary)));
    problems.push(...(await checkBackupTool(node, target.major)));
    warnings.push(...lockWarnings(from, target.major, (await readStartSettings(node)).values));
    const server = await LiveServer.open(node, signal);
    holdings = await readHoldings(server);
    warnings.push(...(await databaseWarnings(server)));
    if (isPrimary) {
      problems.push(...(await checkDatabases(server)));
      lostSlots = (await sortSlots(server, from)).lost;
    }
    if (problems.length === 0) {
      const origin = await readOrigin(server);
      const cluster = { ...next, superuser: origin.superuser };
      await createCluster(context, next, node, origin);
      await tryStart(context, cluster, node, false);
      const differences = await compareInstallations(context, server, next);
      problems.push(...(await checkNewServer(context, cluster, node, server, differences)));
      if (isPrimary) {
        const spec = await readSpec(node, server, origin, next, differences);
        staleIndexes = spec.staleIndexes.length;
        warnings.push(...indexWarnings(spec.staleIndexes));
        if (problems.length === 0 && request.rehearses)
          rehearsalMs = await rehearse(context, space, { node, server, origin, spec });
      }
    }
  } catch (error) {
    signal?.throwIfAborted();
    problems.push({
      problem: describeError(error),
      fix: error instanceof UpgradeError || error instanceof NoBinariesError ? error.hint : "",
    });
  } finally {
    await space.remove();
  }
  return { binaries, problems, warnings, lostSlots, staleIndexes, holdings, rehearsalMs };
}

function indexWarnings(indexes: readonly StaleIndex[]): Problem[] {
  const names = new Map<string, string>();
  for (const { database, name, reason } of indexes) {
    const heading = `indexes in database "${database}" may give wrong results after the upgrade, because ${reason}:`;
    names.set(heading, names.has(heading) ? `${names.get(heading)}, ${name}` : name);
  }
  const fix = "They must be rebuilt on the new version. Recompute any stored columns that use the same functions.";
  return [...names].map((parts) => ({ problem: parts.join(" "), fix }));
}

const needsSql = `
SELECT 'library' AS kind, probin AS name FROM pg_proc WHERE prolang = 13 AND oid >= 16384
 UNION SELECT 'plugin', plugin FROM pg_replication_slots WHERE plugin IS NOT NULL
 UNION SELECT 'extension', extname FROM pg_extension`;

/**
 * Starts the new version on an empty cluster, with this node's configuration and libraries.
 * pg_upgrade looks for the libraries only on the primary's machine, and for the extensions' files not at all.
 */
async function checkNewServer(
  context: ToolContext,
  next: Cluster & { readonly superuser: string; readonly major: number },
  node: NodeFiles,
  server: LiveServer,
  { missingFiles }: Differences,
): Promise<Problem[]> {
  const { values } = await readStartSettings(node);
  const preloaded = ["session_preload_libraries", "local_preload_libraries", "archive_library"].flatMap((name) =>
    parseList(values.get(name) ?? "").map((library) =>
      name.startsWith("local") ? `$libdir/plugins/${library}` : library,
    ),
  );
  const needs = { library: new Set(preloaded), extension: new Set<string>(), plugin: new Set<string>() };
  const missing = new Set<string>();
  for (const database of await server.databases()) {
    for (const { kind, name } of await server.rows<{ kind: keyof typeof needs; name: string }>(database, needsSql))
      needs[kind].add(name);
    for (const file of await filesInUse(server, database, missingFiles)) missing.add(`dictionary file "${file}"`);
  }
  return withScratchServer(context, next, [], async (connection) => {
    const args = [...connection, "-XAtq", "-v", "ON_ERROR_STOP=1", "template1"];
    const fails = (input: string) =>
      runUpgradeTool(context, next.bindir, "psql", args, { input, environment: sessionEnvironment(next.major) }).then(
        (lines) => lines.includes("f"),
        () => true,
      );
    for (const name of needs.extension) {
      const sql = `SELECT ${pg.escapeLiteral(name)} IN (SELECT name FROM pg_available_extensions)`;
      if (await fails(sql)) missing.add(`extension "${name}"`);
    }
    for (const name of needs.library)
      if (await fails(`LOAD ${pg.escapeLiteral(name)}`)) missing.add(`library "${name}"`);
    const problems = [...missing].map((what) => ({
      problem: `${what} is not available for PostgreSQL ${next.major}`,
      fix: "Install it for that version, or drop what uses it.",
    }));
    for (const [at, name] of [...needs.plugin].entries()) {
      if (!(await fails(`SELECT pg_create_logical_replication_slot('trial${at}', ${pg.escapeLiteral(name)}, true)`)))
        continue;
      problems.push({
        problem: `PostgreSQL ${next.major} cannot create a slot with output plugin "${name}"`,
        fix: "Install it for that version, and list it in output_plugin_libraries, which may need a newer minor release of the old version. Or drop the slot.",
      });
    }
    return problems;
  });
}
