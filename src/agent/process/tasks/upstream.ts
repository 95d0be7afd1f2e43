/** Checks that a node of a standby cluster could follow the upstream, and serve its clients after a promotion. */
import { type Finding, warning } from "../../../control/values/findings.js";
import { findUnfetchedWal } from "../../../postgres/checks/archive.js";
import { isOn } from "../../../postgres/checks/startup.js";
import { readAuthFile } from "../../../postgres/checks/syntax.js";
import { oneRow, withConnection } from "../../../postgres/client/connection.js";
import { LoginError } from "../../../postgres/client/login-error.js";
import { blockOf, normalizeRule } from "../../../postgres/config/render.js";
import { type Installation, readStartSettings } from "../../../postgres/config/start-settings.js";
import { remoteOptions, serverName } from "../../../postgres/standby/remote.js";
import type { ArchiveRequest } from "../../../postgres/standby/types.js";
import { survey } from "../../standby/compare.js";

interface Request {
  readonly installation: Installation;
  readonly dsn: string | null;
  readonly archive: ArchiveRequest | null;
}

export async function checkUpstream({ installation, dsn, archive }: Request): Promise<Finding[]> {
  const { servers } = await survey(dsn, readRules);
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
  return findings;
}

/** Rejects if the server is down, or the role may not read a pg_hba.conf outside the data directory. */
async function readRules(dsn: string): Promise<{ readonly rules?: string[]; readonly refusal?: Finding }> {
  const sql = "SELECT pg_read_binary_file(current_setting('hba_file')) AS file";
  try {
    await withConnection(dsn, { ...remoteOptions, replication: "true" }, async () => undefined);
    const { file } = await withConnection(dsn, remoteOptions, (client) => oneRow<{ file: Buffer }>(client, sql));
    return { rules: blockOf(file.toString()).rules.map(normalizeRule) };
  } catch (error) {
    if (!(error instanceof LoginError) || error.reason === "unreachable") throw error;
    const problem = `the upstream's server at ${serverName(dsn)} refuses this node's login (${error.reason})`;
    const fix = "Check the password file on this node, and the log and pg_hba.conf of that server.";
    return { refusal: { ...warning("upstream", serverName(dsn), problem, fix), level: "error" } };
  }
}
