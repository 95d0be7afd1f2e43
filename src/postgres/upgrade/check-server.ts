/** Starts the new version on an empty cluster, with this node's libraries and access rules. */
import { dirname, resolve } from "node:path";
import pg from "pg";
import { describeError } from "../../control/errors.js";
import { parseList, readStartSettings } from "../checks/settings.js";
import type { LiveServer } from "./live-server.js";
import { type Cluster, withScratchServer } from "./scratch-cluster.js";
import type { NodeFiles, Problem } from "./types.js";
import { type Worksite, work } from "./workers.js";

const needsSql = `
SELECT 'library' AS kind, probin AS name FROM pg_proc WHERE prolang = 13 AND oid >= 16384
 UNION SELECT 'library', plugin FROM pg_replication_slots WHERE plugin IS NOT NULL
 UNION SELECT 'extension', extname FROM pg_extension`;

/** pg_upgrade looks for the libraries only on the primary's machine, and for the extensions' files not at all. */
export async function checkNewServer(
  site: Worksite,
  next: Cluster & { readonly superuser: string; readonly major: number },
  node: NodeFiles,
  server: LiveServer,
): Promise<Problem[]> {
  const { values } = await readStartSettings(node);
  const rules = Object.entries({ hba_file: "pg_hba.conf", ident_file: "pg_ident.conf" }).map(
    ([name, file]) => `${name}=${resolve(node.pgdata, values.get(name) ?? resolve(dirname(node.configFile), file))}`,
  );
  const refusal = await withScratchServer(site, next, rules, async () => null).catch(describeError);
  if (refusal !== null) {
    const fix =
      "Install what is missing for the new version, or change the configuration so that both versions accept it.";
    return [{ problem: `PostgreSQL ${next.major} does not start on this node: ${refusal}`, fix }];
  }
  const preloaded = ["session_preload_libraries", "local_preload_libraries", "archive_library"].flatMap((name) =>
    parseList(values.get(name) ?? "").map((library) =>
      name.startsWith("local") ? `$libdir/plugins/${library}` : library,
    ),
  );
  const [libraries, extensions] = [new Set(preloaded), new Set<string>()];
  for (const database of await server.databases()) {
    for (const { kind, name } of await server.rows<{ kind: string; name: string }>(database, needsSql))
      (kind === "library" ? libraries : extensions).add(name);
  }
  return withScratchServer(site, next, [], async (connection) => {
    const fails = (input: string) =>
      work(site, next.bindir, "psql", [...connection, "-XAtq", "-v", "ON_ERROR_STOP=1", "template1"], { input }).then(
        (lines) => lines.includes("f"),
        () => true,
      );
    const missing: string[] = [];
    for (const name of extensions) {
      const sql = `SELECT ${pg.escapeLiteral(name)} IN (SELECT name FROM pg_available_extensions)`;
      if (await fails(sql)) missing.push(`extension "${name}"`);
    }
    for (const name of libraries) if (await fails(`LOAD ${pg.escapeLiteral(name)}`)) missing.push(`library "${name}"`);
    return missing.map((what) => ({
      problem: `${what} is not available for PostgreSQL ${next.major}`,
      fix: "Install it for that version, or drop what uses it.",
    }));
  });
}
