/** `pg_replica proxy setup`: gives this machine the primary, read and pooled addresses. A repeated run keeps the earlier options. */
import { mkdirSync } from "node:fs";
import { isIP } from "node:net";
import { resolve } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { findAgent, readView, type TargetOptions } from "../../../../cli/client/agent-client.js";
import { waitUntil } from "../../../../cli/client/wait-until.js";
import { CliError, exitCodes } from "../../../../cli/errors.js";
import type { Terminal } from "../../../../cli/output/terminal.js";
import { runSystemCommand, serverAccount } from "../../../../cli/setup/host.js";
import { createServerDirectory } from "../../../../cli/setup/server-directory.js";
import { isLocalAddress } from "../../../../postgres/checks/startup.js";
import { readFileIfThere } from "../../../../storage/durable-file.js";
import { checkOwnAddresses, findMoveOptions } from "../controller/address-check.js";
import { proxyDirectory } from "../directory/default.js";
import { poolerName, poolerPaths, readControllerSettings } from "../directory/files.js";
import { iniSetting } from "../directory/ini.js";
import { clearPendingChanges, hasChanges, readPendingChanges } from "../directory/pending-changes.js";
import {
  applyOptions,
  defaultProxySettings,
  ownHosts,
  type ProxyOptions,
  type ProxySettings,
  readProxySettings,
} from "../directory/settings.js";
import { plannedVerification, publicDirectory } from "../directory/trust-files.js";
import { tryConnect } from "../nodes/lost-servers.js";
import { movedAgents, noAnswerHint } from "../nodes/route-client.js";
import { findPgbouncer, pgbouncerVersion } from "../processes/pgbouncer.js";
import { runProxyServices, serviceManager } from "../processes/services.js";
import { type CertificateFiles, writeProxyDirectory } from "./directory.js";
import { readCertificate } from "./generate.js";
import { checkHost } from "./host.js";
import { applicationUrl, describeAddresses, describeConnecting } from "./summary.js";
import { isSameCluster, nodesOf, type ProxyToken, readToken, refuseRoles } from "./token.js";

export interface ProxySetupFlags extends TargetOptions, CertificateFiles, ProxyOptions {
  readonly directory: string;
  readonly move?: boolean;
  readonly start: boolean;
  readonly dryRun?: boolean;
  /** True under `setup --proxies`, whose own summary says how to connect. */
  readonly isPartOfSetup?: boolean;
}

const startTimeoutMs = 60_000;
const connectTimeoutMs = 2000;
const listedTimeoutMs = 10_000;
const pathFlags = ["pgdata", "socket", "secretFile", "tlsCertFile", "tlsKeyFile", "tlsCaFile"] as const;
const certificateFlags = ["cert", "key", "serverCa", "cacert"] as const;

/** For `setup --proxies`, before it creates the node. @throws CliError */
export async function checkProxySetup(directory: string): Promise<void> {
  await checkHost(directory, readProxySettings(directory) ?? defaultProxySettings, true);
}

/** For a dry run. Returns true if a real run would change or start something. */
export async function previewProxySetup(
  directory: string,
  terminal: Terminal,
  { hasNewOptions = false, start = true } = {},
): Promise<boolean> {
  const settings = readProxySettings(directory);
  if (settings === null) terminal.print(`The proxies will be set up in ${directory}.`);
  else if (hasNewOptions || hasChanges(readPendingChanges(directory)))
    terminal.print("The proxies will apply their changed options, which may disconnect their clients.");
  else if (start && (await waitUntilReady(settings, 0)) !== null) terminal.print("The proxies will be started.");
  else return false;
  return true;
}

/** `changed` is true if it has changed or started something. */
export async function runProxySetup(
  flags: ProxySetupFlags,
  terminal: Terminal,
): Promise<{ changed: boolean; url: string | null; verified_url?: string | null }> {
  const isRoot = process.geteuid?.() === 0;
  if (flags.start && !isRoot)
    throw new CliError(
      "not-root",
      "proxy setup must be run as root",
      "Use sudo, or only write the files with --no-start and --directory.",
    );
  const directory = resolve(flags.directory);
  const before = readProxySettings(directory);
  const chosen = chooseSettings(
    flags,
    before ?? adoptedSettings(flags, readFileIfThere(poolerPaths(directory).config)),
  );
  const token = flags.tokenFile === undefined ? null : await readToken(flags.tokenFile, terminal);
  const isMove = token !== null && checkCluster(directory, token, flags);
  const settings: ProxySettings = {
    ...chosen,
    login: token?.login ?? (isMove ? undefined : chosen.login),
    ...((await hasOwnAddress(chosen, before)) && { isOwnAddress: true }),
  };
  await refuseLostAddresses(settings, flags);
  const mustStopPackagedPooler = await checkHost(directory, settings, flags.start);
  // The file lacks the settings that are undefined.
  const hasNewOptions =
    !isDeepStrictEqual(before, JSON.parse(JSON.stringify(settings))) || hasNewInputs(directory, flags, token);
  if (flags.dryRun === true) {
    const changed = await previewProxySetup(directory, terminal, { hasNewOptions, start: flags.start });
    if (!changed) terminal.print("The proxies are up to date.");
    const trust = token?.trust ?? readControllerSettings(directory)?.trust;
    return { changed, url: applicationUrl(settings, plannedVerification(directory, trust)) };
  }

  if (isRoot) createServerDirectory(directory, 0o700, serverAccount());
  createPublicDirectory(directory, isRoot);
  const paths = Object.fromEntries(
    [...pathFlags, ...certificateFlags].flatMap((name) => (flags[name] ? [[name, resolve(flags[name])]] : [])),
  );
  const written = await writeProxyDirectory({ directory, settings, token, isMove, flags: { ...flags, ...paths } });
  for (const warning of written.warnings) terminal.note(`warning: ${warning}`);
  if (mustStopPackagedPooler) {
    runSystemCommand("systemctl", "disable", "--now", "pgbouncer");
    terminal.note(`disabled pgbouncer.service, which has no databases and used port ${settings.pooledPort}`);
  }
  const wasDown = flags.start && (await waitUntilReady(settings, 0)) !== null;
  const restart = wasDown && (await missesListener(settings)) ? ({ pgbouncer: "restart" } as const) : {};
  if (flags.start) {
    await runProxyServices(directory, settings.pooledPort, { ...written.pending, ...restart });
    clearPendingChanges(directory);
    if (written.hasPrimary) await requireReady(settings);
  }
  if (!written.hasPrimary) terminal.note(`warning: no primary was found, so clients wait for one. ${noAnswerHint()}`);
  if (flags.start && !settings.hasToken) await waitUntilListed(flags, settings);
  terminal.print(
    flags.start ? serviceManager().summary : `To run the proxies, install and start the units in ${directory}.`,
  );
  terminal.print(describeAddresses(settings, written.keyId, pgbouncerVersion(findPgbouncer())));
  if (!flags.isPartOfSetup) terminal.print(describeConnecting(settings, written.verification));
  const url = applicationUrl(settings, written.verification);
  return {
    changed: wasDown || hasChanges(written.pending) || hasNewOptions,
    url,
    verified_url: written.verification && url,
  };
}

function createPublicDirectory(directory: string, isRoot: boolean): void {
  if (isRoot) {
    createServerDirectory(publicDirectory(directory), 0o755, serverAccount());
    return;
  }
  try {
    mkdirSync(publicDirectory(directory), { recursive: true, mode: 0o755 });
  } catch {
    // An ordinary user may own nothing but the proxies' directory. The summary then says that its URL verifies nothing.
  }
}

/** Returns true if the proxies move to another cluster. @throws CliError unless the operator has asked for that */
function checkCluster(directory: string, token: ProxyToken, { move }: ProxySetupFlags): boolean {
  const saved = readControllerSettings(directory);
  if (saved === null || token.key === saved.key) return false;
  if (move) return true;
  if (isSameCluster(token, saved)) return false;
  const second = `--directory ${proxyDirectory}-NAME --primary-port 5010 --read-port 5011 --pooled-port 6442`;
  throw new CliError(
    "other-cluster",
    `the token is for the cluster at ${nodesOf(token).join(", ")}, but the proxies in "${directory}" serve the cluster at ${nodesOf(saved).join(", ")}`,
    `To run a second proxy beside this one, add "${second}". To move this proxy and its applications to the token's nodes, add --move.`,
  );
}

/** True if the token, a certificate or the node's address is not yet in the directory. @throws CliError */
function hasNewInputs(directory: string, flags: ProxySetupFlags, token: ProxyToken | null): boolean {
  const paths = poolerPaths(directory);
  const controller = readControllerSettings(directory);
  if (controller === null) return true;
  const givenAndSaved = [
    [token?.key, controller.key],
    [token?.trust && true, controller.trust !== undefined],
    [readCertificate(flags.cert, "--cert"), readFileIfThere(paths.cert)],
    [readCertificate(flags.serverCa, "--server-ca"), readFileIfThere(paths.serverCa)],
    [readCertificate(flags.cacert, "--cacert"), controller.ca],
  ];
  const { nodeAddress } = flags;
  const isNewAddress =
    nodeAddress !== undefined &&
    !movedAgents(controller.agents, nodeAddress).some((agent) => controller.agents.includes(agent));
  return isNewAddress || givenAndSaved.some(([given, saved]) => given !== undefined && given !== saved);
}

/** Stays true after the machine has lost the address, until another one is given. */
async function hasOwnAddress({ address }: ProxySettings, before: ProxySettings | null): Promise<boolean> {
  if (address === undefined || isIP(address) === 0) return false;
  return (await isLocalAddress(address)) || (before?.address === address && before.isOwnAddress === true);
}

/** @throws CliError if this machine has lost an address of an earlier run, which this run would otherwise print again */
async function refuseLostAddresses(settings: ProxySettings, flags: ProxySetupFlags): Promise<void> {
  // `checkHost` tests a --bind that was given. Without a start, the directory may be meant for another host.
  const options = await findMoveOptions(
    flags.bind === undefined && flags.start ? settings : { ...settings, bind: "*" },
  );
  if (options === null) return;
  const message = "this machine no longer has the proxies' address";
  throw new CliError("bad-address", message, `Repeat this command with "${options}".`);
}

/** @throws CliError */
export function chooseSettings(flags: ProxySetupFlags, before: ProxySettings | null): ProxySettings {
  const hasToken = flags.tokenFile !== undefined || before?.hasToken === true;
  if (!hasToken && !(flags.pgdata || flags.socket || flags.host)) {
    const hint =
      'On an application\'s host, add --token-file with the output of "pg_replica proxy token". On a node, add --pgdata.';
    throw new CliError("bad-usage", "this machine has no node that could register the proxies", hint);
  }
  if (hasToken) refuseRoles(flags);
  return applyOptions(
    { ...(before ?? { ...defaultProxySettings, ...(hasToken && { bind: "127.0.0.1" }) }), hasToken },
    flags,
  );
}

/**
 * A directory that serves only the pooled address already has clients, so the defaults must not replace its options.
 * @param config its pgbouncer.ini, or null for a new directory
 * @throws CliError
 */
export function adoptedSettings(flags: ProxySetupFlags, config: string | null): ProxySettings | null {
  if (config === null) return null;
  if (!(flags.user || flags.allUsers || flags.tokenFile))
    throw new CliError(
      "bad-usage",
      `the proxy in "${flags.directory}" may serve only some roles`,
      'Run "pg_replica proxy setup" with --user or --all-users.',
    );
  return {
    ...defaultProxySettings,
    bind: iniSetting(config, "listen_addr") ?? "127.0.0.1",
    pooledPort: Number(iniSetting(config, "listen_port") ?? defaultProxySettings.pooledPort),
    ...(iniSetting(config, "pool_mode") === "session" && { poolMode: "session" }),
  };
}

/** PgBouncer starts if it can bind any one of its addresses, and never tries the others again. */
async function missesListener(settings: ProxySettings): Promise<boolean> {
  const attempts = ownHosts(settings).map((host) => tryConnect(host, settings.pooledPort, connectTimeoutMs));
  return (await Promise.all(attempts)).includes("ECONNREFUSED");
}

async function requireReady(settings: ProxySettings): Promise<void> {
  const problem = await waitUntilReady(settings, startTimeoutMs);
  if (problem === null) return;
  const hint = `They keep trying. See "${serviceManager().logCommand}". If the nodes use HTTPS with a private CA, run "pg_replica proxy setup --cacert FILE".`;
  throw new CliError(
    "timeout",
    `the proxies were not ready after ${startTimeoutMs / 1000} s: ${problem}`,
    hint,
    exitCodes.failed,
  );
}

/** Returns null, or the reason why they are not. */
async function waitUntilReady(settings: ProxySettings, timeoutMs: number): Promise<string | null> {
  const wait = await waitUntil(timeoutMs, 100, async () => {
    const [closed] = await checkOwnAddresses(settings, "");
    return closed === undefined || `this proxy ${closed.problem}`;
  });
  return wait.kind === "met" ? null : wait.why;
}

/**
 * The node learns the addresses from the controller's next poll. Until then, `setup` and `uri` would print connection strings
 * without them. The proxies already work, so a timeout is not an error.
 */
async function waitUntilListed(
  node: TargetOptions,
  { primaryPort, readPort, pooledPort }: ProxySettings,
): Promise<void> {
  await waitUntil(listedTimeoutMs, 100, async () => {
    const { proxies } = await readView(await findAgent(node));
    const own = proxies?.filter(({ name }) => name === poolerName(pooledPort)) ?? [];
    return own.some((one) => one.isConnected && one.primaryPort === primaryPort && one.readPort === readPort);
  });
}
