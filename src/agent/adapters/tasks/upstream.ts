/** Checks that a node of a standby cluster could follow the upstream, and serve its clients after a promotion. */
import type pg from "pg";
import { bracketed } from "../../../control/diagnosis/view.js";
import { normalizeRule } from "../../../control/hba/syntax.js";
import { generatedRuleComment } from "../../../control/state/config.js";
import { type Finding, warning } from "../../../control/values/findings.js";
import { findUnfetchedWal } from "../../../postgres/checks/archive.js";
import { isOn } from "../../../postgres/checks/startup.js";
import { readAuthFile } from "../../../postgres/checks/syntax.js";
import { oneRow, withConnection } from "../../../postgres/client/connection.js";
import { expandHosts, parseConninfo } from "../../../postgres/client/conninfo.js";
import { LoginError } from "../../../postgres/client/login-error.js";
import { blockOf } from "../../../postgres/config/render.js";
import { type Installation, readStartSettings } from "../../../postgres/config/start-settings.js";
import { remoteOptions, serverName } from "../../../postgres/standby-cluster/remote.js";
import type { ArchiveRequest } from "../../../postgres/standby-cluster/types.js";
import { survey } from "../../standby-cluster/compare.js";
import { credentialFiles } from "../provisioning/files.js";

interface Request {
  readonly installation: Installation;
  readonly dsn: string | null;
  readonly archive: ArchiveRequest | null;
}

interface UpstreamServer {
  readonly rules?: string[];
  readonly nodes?: string[];
  readonly isUnarchivedPrimary?: boolean;
  readonly refusal?: Finding;
}

export async function checkUpstream({ installation, dsn, archive }: Request): Promise<Finding[]> {
  const { servers } = await survey(dsn, readServer);
  const found = archive && (await findUnfetchedWal({ ...archive, pgdata: installation.pgdata }));
  const settings = await readStartSettings(installation);
  const own = ((await readAuthFile("hba", installation, settings)).text ?? "").split("\n").map(normalizeRule);
  const missing = new Set(servers.flatMap(({ rules = [] }) => rules).filter((rule) => !own.includes(rule)));
  const findings = servers.flatMap(({ refusal }) => refusal ?? []);
  if (found?.kind === "unreadable") {
    const problem = `the upstream's archive cannot be read: ${found.why}`;
    const fix = 'Correct the access to the archive on this node, or the command with "pg_replica set-upstream".';
    findings.push({ ...warning("upstream", "archive", problem, fix), level: "error" });
  }
  if (!isOn(settings.values, "ssl") && own.some((rule) => rule.startsWith("hostssl "))) {
    const problem = "ssl is off, so the clients that hostssl rules admit could not log in after a promotion";
    findings.push(warning("clients", "ssl", problem, "Set ssl, ssl_cert_file and ssl_key_file on this node."));
  }
  if (missing.size > 0) {
    const problem = `this node lacks ${missing.size} of the access rules in the upstream's cluster configuration`;
    const fix = 'Run "pg_replica config show" on the upstream, and add them here with "pg_replica config allow".';
    findings.push(warning("clients", "pg_hba.conf", problem, fix));
  }
  if (isOn(settings.values, "archive_mode") && servers.some(({ isUnarchivedPrimary }) => isUnarchivedPrimary)) {
    const problem = "the upstream's primary archives no WAL, and this cluster archives none while it follows";
    const fix = 'Run "pg_replica backup setup" on the upstream, or set archive_mode and archive_command there.';
    findings.push(warning("upstream", "archive_mode", problem, fix));
  }
  const nodes = servers.find((server) => server.nodes?.length)?.nodes ?? [];
  if (dsn !== null && nodes.length > expandHosts(dsn).length) {
    const problem = `this cluster does not know all ${nodes.length} data nodes of the upstream, and may not find its next primary`;
    findings.push(warning("upstream", "nodes", problem, `Name them with "pg_replica set-upstream": ${nodes.join()}.`));
  }
  return findings;
}

/** Returns nothing for a server without pg_replica. */
async function readNodes(client: pg.Client): Promise<string[]> {
  const { found } = await oneRow<{ found: boolean }>(
    client,
    "SELECT to_regnamespace('pg_replica') IS NOT NULL AS found",
  );
  if (!found) return [];
  const sql = "SELECT DISTINCT host, port FROM pg_replica.members() WHERE role <> 'witness' ORDER BY 1, 2";
  const { rows } = await client.query<{ host: string; port: number }>(sql);
  return rows.map(({ host, port }) => `${bracketed(host)}:${port}`);
}

async function isUnarchivedPrimary(client: pg.Client): Promise<boolean> {
  const sql = "SELECT NOT pg_is_in_recovery() AND current_setting('archive_mode') = 'off' AS found";
  return (await oneRow<{ found: boolean }>(client, sql)).found;
}

/** Rejects if the server is down. */
async function readServer(dsn: string): Promise<UpstreamServer> {
  const sql = "SELECT pg_read_binary_file(current_setting('hba_file')) AS file";
  try {
    await withConnection(dsn, { ...remoteOptions, replication: "true" }, async () => undefined);
    return await withConnection(dsn, remoteOptions, async (client) => {
      // The role may not read a pg_hba.conf outside the data directory.
      const { file } = await oneRow<{ file: Buffer }>(client, sql).catch(() => ({ file: "" }));
      const { rules } = blockOf(file.toString());
      return {
        rules: rules.filter((rule) => !rule.includes(generatedRuleComment)).map(normalizeRule),
        isUnarchivedPrimary: await isUnarchivedPrimary(client),
        nodes: await readNodes(client).catch(() => []),
      };
    });
  } catch (error) {
    if (!(error instanceof LoginError) || error.reason === "unreachable") throw error;
    const problem = `the upstream's server at ${serverName(dsn)} refuses this node's login (${error.reason})`;
    const fix =
      parseConninfo(dsn).get("passfile") === credentialFiles.passwords
        ? 'After a rotation, run "pg_replica token create" on the upstream and "pg_replica setup --follow TOKEN" on this node. Otherwise, see the log of that server.'
        : "Check the password file on this node, and the log and pg_hba.conf of that server.";
    return { refusal: { ...warning("upstream", serverName(dsn), problem, fix), level: "error" } };
  }
}
