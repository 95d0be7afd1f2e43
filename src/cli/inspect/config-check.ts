/** `pg_replica config check`: the readiness checks of one node. The server need not be running. */

import { existsSync } from "node:fs";
import { join, resolve } from "node:path";
import { readConfigFacts } from "../../agent/adapters/setting-facts.js";
import { checkConfig, type SettingFinding as Finding, isRejected } from "../../agent/adapters/setting-rules.js";
import { bySeverity, type Finding as ReadinessFinding } from "../../control/values/findings.js";
import { LocalChecks } from "../../postgres/checks/local-checks.js";
import { lastConfigFile } from "../../postgres/config/settings.js";
import type { Installation } from "../../postgres/config/start-settings.js";
import { type AgentClient, findAgent, readView } from "../client/agent-client.js";
import { CliError } from "../errors.js";
import { findNodeBindir } from "../node/bindir.js";
import { formatted, parseFormat, prettyTable, type Rows } from "../output/formats.js";
import type { Terminal } from "../output/terminal.js";
import { freshFindings } from "./doctor.js";

export interface ConfigFlags {
  readonly pgdata: string;
  readonly bindir?: string;
  readonly configFile?: string;
  readonly format?: string;
}

/** @throws CliError when there are errors */
export async function runConfigCheck(flags: ConfigFlags, terminal: Terminal): Promise<void> {
  const format = parseFormat(flags.format ?? "pretty");
  const findings = await collectFindings(findInstallation(flags), terminal);
  const rows = findings.map((finding) => ({ ...finding }));
  const keys = columns.map(({ key }) => key);
  terminal.print(formatted(format, findings, [keys, rows], () => pretty(findings, { columns, rows }, terminal)));
  const errors = findings.filter(({ level }) => level === "error").length;
  if (errors > 0) throw new CliError("bad-config", `${errors} of the settings must be changed`, "");
}

const columns = [
  { key: "level", title: "Level" },
  { key: "setting", title: "Setting" },
  { key: "problem", title: "Problem" },
  { key: "fix", title: "What to do" },
];

function pretty(findings: readonly Finding[], table: Rows, terminal: Terminal): string {
  if (findings.length === 0) return "no problems found";
  const { red, yellow } = terminal.colors;
  return prettyTable("", table, (row, text) => (findings[row]?.level === "error" ? red : yellow)(text));
}

function findInstallation(flags: ConfigFlags): Installation {
  const pgdata = resolve(flags.pgdata);
  if (!existsSync(pgdata))
    throw new CliError("no-pgdata", `directory "${pgdata}" does not exist`, "Check -D and PGDATA.");
  const configFile = resolve(flags.configFile ?? configFileInUse(pgdata));
  return { pgdata, bindir: findNodeBindir(pgdata, flags.bindir), configFile };
}

function configFileInUse(pgdata: string): string {
  return resolve(lastConfigFile(pgdata) ?? join(pgdata, "postgresql.conf"));
}

async function collectFindings(installation: Installation, terminal: Terminal): Promise<Finding[]> {
  const { findings: offline, values } = await new LocalChecks(installation, null).run(true);
  const { pgdata, configFile } = installation;
  const online = configFile === configFileInUse(pgdata) ? await askAgent(pgdata) : null;
  if (online === null)
    terminal.note("pg_hba.conf entries, values of extension settings and logins are checked only by a running node");
  const facts = await readConfigFacts(pgdata, values, process.env.PGPORT || "5432");
  const advice = isRejected(offline) ? [] : checkConfig({ ...facts, isMember: online !== null });
  const readiness = (online ?? offline).flatMap(({ check, level, subject, problem, fix }): Finding[] => {
    // The agent applies the same rules, but reports only warnings.
    if (check === "settings") return [];
    if (level !== "unknown")
      return [{ level, setting: check === "login" ? "pg_replica.advertise_dsn" : subject, problem, fix }];
    terminal.note(`${check}: ${problem}`);
    return [];
  });
  const isRepeated = ({ setting, level }: Finding) =>
    advice.some((other) => other.setting === setting && other.level === level);
  return [...advice, ...readiness.filter((finding) => !isRepeated(finding))].sort(bySeverity);
}

/** The agent has the server's user, environment and parsers, so its results are preferred. Null if it cannot check. */
async function askAgent(pgdata: string): Promise<readonly ReadinessFinding[] | null> {
  const agent = await findAgent({ pgdata }).catch(() => null);
  if (agent === null) return null;
  const findings = await freshFindings(agent);
  return findings.some(({ check }) => check === "node") ? null : [...findings, ...(await standbyDrift(agent))];
}

/** Standbys compare themselves with the primary, so the primary has to ask them. */
async function standbyDrift(agent: AgentClient): Promise<ReadinessFinding[]> {
  const view = await readView(agent);
  if (view.primary !== view.self.name) return [];
  const driftOn = async (node: string) =>
    (await freshFindings(agent, node))
      .filter(({ check }) => check === "drift")
      .map((finding) => ({ ...finding, blocks: [], problem: `on node "${node}", ${finding.problem}` }));
  return (
    await Promise.all(view.members.filter(({ role }) => role === "standby").map(({ name }) => driftOn(name)))
  ).flat();
}
