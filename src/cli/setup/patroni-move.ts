/**
 * `setup --from-patroni`: takes over this machine's Patroni node.
 *
 * The order of the steps keeps Patroni and pg_replica from controlling one server, wherever the command or the machine stops:
 *
 * 1. Patroni is paused on every member, and gets a pre_promote script that always fails. Both are stored in the DCS.
 * 2. Patroni is kept from starting on this machine.
 * 3. Patroni is stopped, and then its server.
 * 4. pg_replica's service is enabled and started.
 *
 * The primary's files are changed between steps 2 and 3, so that Patroni answers the health checks until the server stops.
 */
import { existsSync, realpathSync, statSync } from "node:fs";
import { dirname, join } from "node:path";
import { patchDocument } from "../../control/config/input.js";
import type { ConfigDocument } from "../../control/state/config.js";
import { revocationSettings } from "../../postgres/checks/server-tls.js";
import { serversIn } from "../../postgres/os/processes.js";
import { stopServer } from "../../postgres/server/postmaster.js";
import type { TokenContents } from "../../transport/join-token.js";
import { waitUntil } from "../client/wait-until.js";
import { CliError } from "../errors.js";
import { printable } from "../output/formats.js";
import { shellCommand } from "../output/shell.js";
import { giveUpHint } from "../patroni/pause.js";
import { type Takeover, twoPrimariesHint } from "../patroni/takeover.js";
import type { Run } from "./existing-node.js";
import type { SetupFlags } from "./flags.js";
import { type Plan, savePlan } from "./layout.js";
import { isManagedSetting } from "./node-flags.js";
import { barPatroni, describeBar, findPatroni, keptVariables, stopPatroni } from "./patroni-service.js";
import type { MoveStep } from "./patroni-steps.js";
import { askServerUser, runAsServerUser } from "./steps.js";
import { formatRows, nextLine } from "./summary.js";

/** Completes the options with what Patroni's configuration says. Changes nothing. @throws CliError */
export async function withPatroni(
  flags: SetupFlags,
  token: TokenContents | null,
  saved: Plan | null,
): Promise<SetupFlags> {
  if (saved?.isCreated || (flags.fromPatroni === undefined && saved?.patroni === undefined)) return flags;
  if (saved?.patroni?.isPaused) {
    const { patroni, configFile, superuser, set } = saved;
    return { ...flags, set: { ...set, ...flags.set }, move: { patroni, configFile, superuser } };
  }
  const { unit, ...process } = findPatroni(typeof flags.fromPatroni === "string" ? flags.fromPatroni : undefined);
  const { place, takeover } = await askServerUser({ kind: "patroni", process });
  requireRightCommand(takeover, flags, token !== null || saved?.tokenId !== undefined);
  const { pgdata, address, httpPort, configFile, superuser } = place;
  const bindir = place.bindir && trustedBindir(place.bindir);
  const document = withoutParameters(takeover.document, Object.keys(flags.set ?? {}));
  return {
    nodeId: takeover.self.nodeId,
    ...(address && { address }),
    ...(bindir && { bindir }),
    httpPort,
    ...flags,
    adopt: true,
    pgdata,
    set: { ...place.set, ...flags.set },
    move: { patroni: { ...takeover, document, unit }, configFile, superuser },
  };
}

/** Root runs the server's programs, so the server's user must not be able to choose its own. */
function trustedBindir(directory: string): string | undefined {
  if (!existsSync(join(directory, "postgres"))) return undefined;
  const program = realpathSync(join(directory, "postgres"));
  const parts = program.split("/");
  const entries = parts.map((_, at) => statSync(`/${parts.slice(1, at + 1).join("/")}`));
  return entries.every(({ uid, mode }) => uid === 0 && (mode & 0o002) === 0) ? dirname(program) : undefined;
}

function requireRightCommand({ self, others }: Takeover, { dryRun }: SetupFlags, isJoining: boolean): void {
  if (self.isPrimary && isJoining) {
    const hint = `If no member has moved yet, omit --join. ${twoPrimariesHint}`;
    throw new CliError("bad-usage", `member "${self.name}" is Patroni's primary, which moves first`, hint);
  }
  if (self.isPrimary || isJoining || dryRun) return;
  const primary = others.find(({ isPrimary }) => isPrimary);
  const hint = primary
    ? `Run this command on the primary "${primary.name}". It prints the command for this machine.`
    : 'If the primary has moved, add --join with a token from "pg_replica token create".';
  throw new CliError("bad-usage", `member "${self.name}" is not Patroni's primary`, hint);
}

/**
 * Leaves out what the cluster configuration would override: the node's certificates, the operator's --set, and
 * stats_temp_directory, which adoption changes if only Patroni's unit creates it.
 */
export function withoutParameters(document: ConfigDocument, given: readonly string[]): ConfigDocument {
  const isOwn = (name: string) =>
    isManagedSetting(name) || [...revocationSettings, "stats_temp_directory", ...given].includes(name);
  const removal = ({ parameters = {} }: ConfigDocument["postgresql"] & object) => ({
    parameters: Object.fromEntries(Object.keys(parameters).flatMap((name) => (isOwn(name) ? [[name, null]] : []))),
  });
  const nodes = Object.entries(document.nodes ?? {}).map(([name, own]) => [name, removal(own)]);
  return patchDocument(document, { postgresql: removal(document.postgresql ?? {}), nodes: Object.fromEntries(nodes) });
}

/** @param isUnit false if the node will run as a background process, which does not get Patroni's environment */
export function describeMove(takeover: Takeover, isUnit: boolean): string {
  const { self, api, report } = takeover;
  const kept = isUnit ? Object.keys(keptVariables(takeover)) : [];
  const lost = Object.keys(takeover.variables).filter((name) => !kept.includes(name) && name !== "PATH");
  const listOf = (names: string[]) => (names.length === 0 ? [] : [`the environment variables ${names.join(", ")}`]);
  const rows = {
    Patroni: [
      `is paused on all members and stopped here, and ${describeBar(takeover)}`,
      "can promote no standby from then on, because its pre_promote is set to fail",
    ],
    Kept: ["the data, parameters, access rules and tags", `the health checks at ${api.url}`, ...listOf(kept)],
    ...report,
    "Not kept": [...(report["Not kept"] ?? []), ...listOf(lost)],
  };
  const lines = Object.entries(rows).map(([label, texts]) => [label, texts.map(printable).join(nextLine)]);
  return [`It takes over Patroni's member "${self.name}".`, "", ...formatRows(Object.fromEntries(lines)), ""].join(
    "\n",
  );
}

export function runMoveStep({ plan, flags }: Run, takeover: Takeover, phase: MoveStep["phase"]): Promise<void> {
  return runAsServerUser({ kind: "move", phase, plan, takeover, timeoutMs: flags.timeout * 1000 });
}

/** Leaves the server stopped and ready to start under pg_replica. Returns the plan to save. */
export async function takeOver(run: Run, takeover: Takeover): Promise<Plan> {
  const { plan, terminal } = run;
  const { isPrimary } = takeover.self;
  const perform = (phase: MoveStep["phase"]) => runMoveStep(run, takeover, phase);
  const paused = { ...plan, patroni: { ...takeover, isPaused: true } };
  if (!takeover.isPaused) {
    terminal.note("pausing Patroni");
    // Said beforehand, because the command can be killed.
    if (isPrimary) terminal.note(`From now on Patroni cannot fail over, even after "patronictl resume". ${giveUpHint}`);
    await perform("pause");
    if (!isPrimary) await perform("announce");
    savePlan(paused);
  } else if (isPrimary) await perform("confirmPause");
  terminal.note("disabling Patroni");
  barPatroni(takeover);
  const adopt = async () => {
    terminal.note(`adopting data directory "${plan.pgdata}"`);
    await perform("adopt");
    return changedAt(plan);
  };
  const adoptedAt = isPrimary ? await adopt() : null;
  // The adoption's checkpoint can take minutes. A Patroni that was resumed meanwhile would fail over as it stops.
  if (isPrimary) await perform("confirmPause");
  terminal.note("stopping Patroni");
  await stopPatroni(takeover);
  // A paused Patroni still rewrites postgresql.conf, for example to choose another synchronous standby.
  if (isPrimary && changedAt(plan) !== adoptedAt) await adopt();
  terminal.note("stopping the server");
  await stopServer(plan.pgdata, "fast");
  await waitUntil(Number.POSITIVE_INFINITY, 20, () => serversIn(plan.pgdata).length === 0);
  if (!isPrimary) await adopt();
  return paused;
}

function changedAt({ configFile = "" }: Plan): bigint {
  return statSync(configFile, { bigint: true }).mtimeNs;
}

/** For a primary whose move stopped just before its first start. */
export async function confirmFirstStart(run: Run, takeover: Takeover): Promise<void> {
  const hasStarted = existsSync(join(run.plan.pgdata, "pg_replica", "meta"));
  if (takeover.self.isPrimary && !hasStarted) await runMoveStep(run, takeover, "confirmPause");
}

/** Runs once the node is a member. Returns the plan, which no longer has Patroni's passwords. */
export async function completeMove(run: Run, takeover: Takeover): Promise<Plan> {
  run.terminal.note("completing the move");
  await runMoveStep(run, takeover, "complete");
  const { patroni: _, ...plan } = run.plan;
  const unmoved = takeover.others.map(({ nodeId }) => nodeId);
  const completed = { ...plan, isCreated: true, ...(unmoved.length > 0 && { unmoved }) };
  savePlan(completed);
  return completed;
}

/** @param witnesses how many more nodes automatic failover needs after those have moved */
export function describeUnmoved(
  unmoved: readonly string[],
  witnesses: number,
  token: string | null,
  { fromPatroni, replaceCertificate, proxies }: SetupFlags,
): string {
  const options = [
    ...(typeof fromPatroni === "string" ? ["FILE"] : []),
    ...(replaceCertificate ? ["--replace-certificate"] : []),
    ...(proxies ? ["--proxies"] : []),
  ];
  const command = (...words: string[]) =>
    `  ${shellCommand(["pg_replica", "setup", ...words, "--join", token ?? "TOKEN"])}`;
  return [
    `${token === null ? "With the same token or a new one" : "Within an hour"}, run this on ${unmoved.join(", then ")}. Keep the token secret.`,
    command("--from-patroni", ...options),
    ...(witnesses > 0
      ? ["Automatic failover also needs a witness. Run this on a third machine:", command("--witness")]
      : []),
  ].join("\n");
}
