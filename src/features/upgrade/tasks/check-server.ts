/** Starts the new version on an empty cluster, with this node's configuration and libraries. */
import pg from "pg";
import { parseList, readStartSettings } from "../../../postgres/config/start-settings.js";
import { type Differences, filesInUse } from "./installation.js";
import type { LiveServer } from "./live-server.js";
import { type Cluster, withScratchServer } from "./scratch-cluster.js";
import type { NodeFiles, Problem } from "./types.js";
import { sessionEnvironment, type Worksite, work } from "./workers.js";

const needsSql = `
SELECT 'library' AS kind, probin AS name FROM pg_proc WHERE prolang = 13 AND oid >= 16384
 UNION SELECT 'plugin', plugin FROM pg_replication_slots WHERE plugin IS NOT NULL
 UNION SELECT 'extension', extname FROM pg_extension`;

/** pg_upgrade looks for the libraries only on the primary's machine, and for the extensions' files not at all. */
export async function checkNewServer(
  site: Worksite,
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
  return withScratchServer(site, next, [], async (connection) => {
    const args = [...connection, "-XAtq", "-v", "ON_ERROR_STOP=1", "template1"];
    const fails = (input: string) =>
      work(site, next.bindir, "psql", args, { input, environment: sessionEnvironment(next.major) }).then(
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
