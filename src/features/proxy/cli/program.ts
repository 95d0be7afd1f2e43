/** The subcommands of `proxy`, and what the proxies add to other commands. */

import { isIP } from "node:net";
import { type Command, InvalidArgumentError, Option } from "commander";
import type { TargetOptions } from "../../../cli/client/agent-client.js";
import { agentOf, withFormat, withTarget } from "../../../cli/options/options.js";
import { collectList, keywordOption, seconds, wholeNumber } from "../../../cli/options/values.js";
import { printOutcome } from "../../../cli/output/outcome.js";
import type { Terminal } from "../../../cli/output/terminal.js";
import { remoteProxyNotice } from "../../../cli/routing/remote-proxies.js";
import { formatNetwork, networkBits } from "../../../control/hba/network.js";
import type { ControlState } from "../../../control/state/control-state.js";
import type { NodeView } from "../../../control/view/node-view.js";
import type { CliPart } from "../../feature.js";
import { poolerKeyId } from "../state/keys.js";
import { poolModes, proxyDirectory } from "./directory/default.js";
import type { ContainerOptions } from "./setup/container.js";
import { plainProxiesNote } from "./setup/plain-channel.js";
import type { ProxySetupFlags } from "./setup/setup.js";
import type { TokenOptions } from "./setup/token.js";

export const cli: CliPart = {
  commands: { routing: addProxyCommands },
  examples: {
    "proxy setup": ["setup/proxies.md#on-an-applications-host", "pg_replica proxy setup"],
    "proxy token": ["setup/proxies.md#on-an-applications-host", "pg_replica proxy token --user app"],
    "proxy revoke": ["setup/proxies.md#revoking-a-key", "pg_replica proxy revoke ID"],
    "proxy follow": ["setup/proxies.md#services", `pg_replica proxy follow --directory ${proxyDirectory}`],
  },
  setupOptions(setup) {
    setup.addOption(
      new Option("--proxies", 'also run "pg_replica proxy setup" on this machine')
        .conflicts("follow")
        .helpGroup("Usual options:"),
    );
  },
  async beforeSetup({ proxies }) {
    if (proxies) await (await import("./setup/setup.js")).checkProxySetup(proxyDirectory);
  },
  async previewSetup({ proxies }, terminal) {
    return proxies === true && (await import("./setup/setup.js")).previewProxySetup(proxyDirectory, terminal);
  },
  async afterSetup({ proxies }, node, terminal) {
    if (!proxies) return false;
    const flags = { ...node, directory: proxyDirectory, start: true, isPartOfSetup: true };
    const { changed } = await (await import("./setup/setup.js")).runProxySetup(flags, terminal);
    return changed;
  },
  checkWithoutNode: async () => (await import("./setup/doctor.js")).checkProxyHosts(),
  leaving: async () => (await import("./leaving.js")).leaving,
  list: listProxies,
  doctor: plainProxiesNote,
  describeForceQuorum: describePoolerKeys,
};

function addProxyCommands(program: Command, terminal: Terminal): void {
  const proxy = program.command("proxy").description("give applications a primary, a pooled and a read address");
  proxy.addHelpText(
    "after",
    '\nWhen a proxy\'s host is gone, revoke its key with "pg_replica proxy revoke ID". Without an ID, that command names the keys and the proxies that use them.',
  );
  const roles = "roles that may use the pooled address (default: all without special privileges)";
  const setup = withProxyOptions(withTarget(proxy.command("setup")), roles)
    .description("start HAProxy and PgBouncer on this machine, and print the URL; a repeated run keeps earlier options")
    .option("--bind <addresses>", "IP addresses to listen on (default: *, or 127.0.0.1 with a token)", parseBind)
    .option(
      "--containers <networks>",
      'also serve this machine\'s containers in these networks; "none" undoes it',
      parseNetworks,
    )
    .option("--move", "accept the token of another cluster, and move the proxies' clients there")
    .option("--directory <directory>", "directory for the proxies' files", proxyDirectory)
    .option("--no-start", "only write the files and systemd units")
    .option("--dry-run", "check this machine and say what would change, but change nothing");
  withFormat(setup).action((flags: ProxySetupFlags & { readonly format?: string }) =>
    printOutcome(flags.format, terminal, async (text) => (await import("./setup/setup.js")).runProxySetup(flags, text)),
  );
  withTarget(proxy.command("token"))
    .description("print credentials for the proxies on applications' hosts")
    .option("-U, --user <roles...>", `${roles}; a single one is also named in the URL`, collectList)
    .option("-d, --dbname <name>", 'database to name in the URL that "proxy setup" prints', "postgres")
    .option("--cacert <file>", "CA certificate of the nodes' HTTPS endpoints")
    .action(async (flags: TargetOptions & TokenOptions) =>
      (await import("./setup/token.js")).runProxyToken(await agentOf(flags), flags, terminal),
    );
  withTarget(proxy.command("revoke [id]"))
    .description("revoke a proxy key, and end the access of its proxies; without an ID, list the keys")
    .action(async (id: string | undefined, flags: TargetOptions) =>
      terminal.print(await (await agentOf(flags)).call("revokePooler", { id: id ?? "" })),
    );
  proxy
    .command("follow")
    .description("keep a proxy pointed at the primary; runs until stopped (started by its units)")
    .requiredOption("--directory <directory>", "directory with the proxy's files")
    .action(async ({ directory }: { readonly directory: string }) => {
      await (await import("./setup/cloned-machine.js")).waitOnClonedMachine(directory, terminal);
      await (await import("./controller/follow.js")).runFollow(directory, terminal);
    });
  addHiddenCommands(proxy, terminal);
}

function addHiddenCommands(proxy: Command, terminal: Terminal): void {
  proxy
    .command("write", { hidden: true })
    .description("write the proxies' files as their user (started by proxy setup)")
    .action(async () => (await import("./setup/directory.js")).runProxyWrite(terminal));
  proxy
    .command("check-machine <directory>", { hidden: true })
    .description("wait while this machine is a clone of a member's (started by the units)")
    .action(async (directory: string) =>
      (await import("./setup/cloned-machine.js")).waitOnClonedMachine(directory, terminal),
    );
  proxy
    .command("migrate", { hidden: true })
    .description("update the installed units of an earlier release (started by an installation)")
    .action(async () => (await import("./migration/migrate.js")).migrateInstalledUnits());
  const roles = "roles that may use the pooled address (default: POSTGRES_USER)";
  withProxyOptions(proxy.command("container", { hidden: true }), roles)
    .description("write the configuration of a proxy's container (started by the image's entry point)")
    .requiredOption("--directory <directory>", "directory for the proxy's files")
    .option("--bind <addresses>", "addresses to listen on", (text) => collectList(text).join(), "*")
    .option("--port <port>", "the same as --pooled-port", wholeNumber(1, 65535), 6432)
    .option(
      "--socket-timeout <seconds>",
      "give up on a silent client or server after this time, even if it is only slow (default: never)",
      seconds(0, 32_767),
    )
    .option("--set <name=value...>", "PgBouncer settings")
    .option("--proxies", "also serve the primary and read addresses")
    // The Compose file of 0.9.0 has this option. The rules always apply.
    .addOption(new Option("--client-rules").hideHelp())
    .action(async (flags: ContainerOptions) =>
      (await import("./setup/container.js")).runContainerPooler(flags, terminal),
    );
}

/** The options that `proxy setup` shares with a container. */
function withProxyOptions(command: Command, userHelp: string): Command {
  // The proxies do not run as root.
  const port = wholeNumber(1024, 65535);
  return command
    .option("--token-file <file>", 'on a host without a node: the output of "proxy token", or - for standard input')
    .option(
      "--node-address <host>",
      "on a host without a node: the new address of any node, if all nodes have changed their addresses",
      parseHost,
    )
    .option("--address <host>", "this machine's name in connection strings (default: its IP address)", parseHost)
    .option("--primary-port <port>", "port of the primary address (default: 5000)", port)
    .option("--read-port <port>", "port of the read address (default: 5001)", port)
    .option("--pooled-port <port>", "port of the pooled address (default: 6432)", port)
    .option(
      "--admit <networks>",
      'give clients in these networks all the access that pg_hba.conf gives this host; "none" undoes it',
      parseNetworks,
    )
    .addOption(
      keywordOption(
        "--pool-mode <mode>",
        "pooling mode of the pooled address (default: transaction)",
        poolModes,
      ).default(undefined),
    )
    .option("-U, --user <roles...>", userHelp, collectList)
    .addOption(
      new Option("--all-users", "pool all roles without special privileges; undoes an earlier --user").conflicts(
        "user",
      ),
    )
    .option("--cert <file>", "certificate that PgBouncer shows to clients (default: self-signed)")
    .option("--key <file>", "private key for --cert")
    .option(
      "--server-ca <file>",
      "require TLS to PostgreSQL, and verify the servers with this CA certificate instead of the cluster's",
    )
    .option("--cacert <file>", "CA certificate of the nodes' HTTPS endpoints");
}

function parseNetworks(text: string, before: readonly string[] = []): string[] {
  const parse = (network: string) => {
    const bits = networkBits(network);
    if (bits === null) throw new InvalidArgumentError('Expected networks such as 10.0.0.0/24, or "none".');
    return formatNetwork(bits);
  };
  return text === "none" ? [] : [...before, ...collectList(text).map(parse)];
}

function parseBind(text: string): string {
  if (text === "*" || collectList(text).every((address) => isIP(address) !== 0)) return collectList(text).join();
  throw new InvalidArgumentError("Expected * or IP addresses.");
}

function parseHost(text: string): string {
  if (isIP(text) !== 0 || /^[\w.-]{1,253}$/.test(text)) return text;
  throw new InvalidArgumentError("Expected a host name or an IP address, without a port.");
}

function listProxies({ poolers, proxies = [] }: NodeView): ReturnType<NonNullable<CliPart["list"]>> {
  const full = proxies.filter(({ primaryPort }) => primaryPort !== undefined);
  const hostsByPorts = new Map<string, string[]>();
  for (const { name, host, isLocal, isConnected, primaryPort, pooledPort, readPort } of full) {
    const ports = `primary ${primaryPort}, pooled ${pooledPort}, read ${readPort}`;
    const where = isLocal ? `${host} on ${name.replace(/:\d+$/, "")}` : host;
    hostsByPorts.set(ports, [...(hostsByPorts.get(ports) ?? []), isConnected ? where : `${where} (not connected)`]);
  }
  const plain = poolers?.filter((name) => !full.some((proxy) => proxy.name === name)) ?? [];
  const lines = [
    ...[...hostsByPorts].map(([ports, hosts]) => `Proxies (${ports}): ${hosts.join(", ")}`),
    ...(plain.length > 0 ? [`Proxies (pooled address only): ${plain.join(", ")}`] : []),
    ...(proxies.some(({ isLocal }) => !isLocal) ? remoteProxyNotice : []),
  ];
  return lines.length > 0
    ? { data: { ...(poolers && { poolers }), ...(proxies.length > 0 && { proxies }) }, lines }
    : undefined;
}

export function describePoolerKeys({ poolerKeys = [] }: ControlState, areRevoked: boolean): string[] {
  if (poolerKeys.length === 0) return [];
  const ids = poolerKeys.map(poolerKeyId).join(", ");
  if (areRevoked) return [`These proxy keys will be revoked, and their proxies will stop: ${ids}.`];
  return [
    `These proxy keys stay valid, although this node may have missed a revocation: ${ids}.`,
    "If one of them had been revoked, add --revoke-pooler-keys.",
  ];
}
