/** `doctor` on a host that has proxies but no node. The nodes cannot ask a proxy that has lost them. */
import { existsSync } from "node:fs";
import { becomeServerUser, sourceAddress } from "../../../../cli/setup/host.js";
import { bracketed } from "../../../../control/diagnosis/view.js";
import type { Finding } from "../../../../control/values/findings.js";
import { compareTokens } from "../../../../control/values/token.js";
import type { PoolerProblem, Route } from "../../state/route.js";
import { checkOwnAddresses, findMoveOptions } from "../controller/address-check.js";
import { Checker } from "../controller/checker.js";
import { proxyDirectory } from "../directory/default.js";
import { type ControllerSettings, poolerName, readControllerSettings } from "../directory/files.js";
import { installedDirectories } from "../directory/installed.js";
import { type ProxySettings, proxySettingsFile, readProxySettings } from "../directory/settings.js";
import { ProxyRoutes } from "../haproxy/routes.js";
import { findRoute, type NoRouteError, noAnswerHint } from "../nodes/route-client.js";

type Checked = { readonly subject: string; readonly findings: Finding[] };

/** @throws CliError */
export async function checkProxyHosts(): Promise<Checked[]> {
  const checked: Checked[] = [];
  for (const directory of installedDirectories().values())
    if (directory !== undefined && existsSync(proxySettingsFile(directory)))
      checked.push(...(await checkProxyHost(directory)));
  return checked;
}

/**
 * Returns nothing if the directory has no proxies that were set up with a token.
 * @param becomeOwner the checks write to the directory, which root never does
 * @throws CliError
 */
export async function checkProxyHost(directory: string, becomeOwner = becomeServerUser): Promise<Checked[]> {
  const settings = readProxySettings(directory);
  const controller = settings?.hasToken ? readControllerSettings(directory) : null;
  if (settings === null || controller === null) return [];
  becomeOwner();
  const subject = poolerName(controller.port);
  const problems = await findProblems(directory, settings, controller);
  const findings = problems.map(({ level, problem, fix }) => ({
    check: "pooler",
    level,
    subject,
    blocks: [],
    problem: `proxy ${subject} ${problem}`,
    fix: directory === proxyDirectory ? fix : fix.replaceAll("proxy setup", `proxy setup --directory ${directory}`),
  }));
  const errors = problems.filter(({ level }) => level === "error");
  const isOfCluster = errors.length > 0 && errors.every((error) => error.isOfCluster);
  return [{ subject: `${isOfCluster ? "cluster behind " : ""}proxy ${subject}`, findings }];
}

/** A node that is cut off takes the whole cluster for lost, so the first answer will not do. */
function bestInformed(routes: readonly Route[]): Route | undefined {
  const rank = ({ fromHolder, whyNoWrites }: Route) => 2 * Number(fromHolder) + Number(whyNoWrites === undefined);
  return routes.toSorted((a, b) => compareTokens(b.token, a.token) || rank(b) - rank(a))[0];
}

async function findProblems(
  directory: string,
  settings: ProxySettings,
  controller: ControllerSettings,
): Promise<readonly PoolerProblem[]> {
  const answers = await Promise.all(
    controller.agents.map((agent) =>
      findRoute({ ...controller, agents: [agent] }).catch((error: NoRouteError) => error),
    ),
  );
  const route = bestInformed(answers.filter((answer): answer is Route => !(answer instanceof Error)));
  if (route === undefined) {
    const reasons = answers.flatMap((answer) => (answer instanceof Error ? answer.message : []));
    const fix = noAnswerHint(await findMoveOptions(settings));
    return [{ level: "error", problem: `reaches no node: ${reasons.join("; ")}`, fix }];
  }
  const { primary } = route;
  if (primary === null || route.status === "hold" || route.whyNoWrites !== undefined) {
    const problem = `reaches its cluster, which accepts no writes: ${route.whyNoWrites ?? "it has no writable primary"}`;
    return [{ level: "error", problem, fix: 'Run "pg_replica doctor" on a node.', isOfCluster: true }];
  }
  const closed = await checkOwnAddresses(settings, 'Run "pg_replica proxy setup".');
  if (closed.length > 0) return closed;
  const source = await sourceAddress(`${bracketed(primary.host)}:${primary.port}`).catch(() => null);
  const routes = new ProxyRoutes({ of: ({ host }) => (source === null ? undefined : { ip: host, source }) });
  routes.heard(route);
  routes.follow(route);
  const request = {
    id: 0,
    nodes: [{ name: primary.name, agent: null, server: primary }],
    databases: [settings.login?.dbname ?? "postgres"],
    delayMs: 0,
  };
  return (await new Checker(directory, controller.port, async () => undefined).check(request, routes.primaryAccess))
    .problems;
}
