/** proxy.json: the options of `proxy setup`. A directory without this file serves only the pooled address. */

import { join } from "node:path";
import * as v from "valibot";
import { CliError } from "../../../../cli/errors.js";
import { isLoopback } from "../../../../control/hba/network.js";
import { readFileIfThere } from "../../../../storage/durable-file.js";
import { poolModes } from "./default.js";
import { parseJson } from "./files.js";

const port = v.pipe(v.number(), v.integer(), v.minValue(1), v.maxValue(65535));
const list = v.pipe(v.array(v.string()), v.readonly());
/** What the application's URL says besides the proxy's address. */
export const loginSchema = v.object({
  user: v.optional(v.string()),
  dbname: v.string(),
  sslmode: v.optional(v.string()),
});
const settingsSchema = v.object({
  bind: v.string(),
  primaryPort: port,
  readPort: port,
  pooledPort: port,
  /** Absent for transaction mode. */
  poolMode: v.optional(v.picklist(poolModes)),
  /** Clients from these networks come under the rules for the proxy's own address. */
  admit: list,
  /** The networks of this host's containers. Absent if there are none. */
  containers: v.optional(list),
  /** The host that connection strings name. */
  address: v.optional(v.string()),
  /** True if the host had that IP address when it was given. */
  isOwnAddress: v.optional(v.literal(true)),
  /** The roles of the pooled address. If empty, all ordinary roles. */
  user: list,
  /** True if the credentials came from a token. */
  hasToken: v.boolean(),
  /** From the token. */
  login: v.optional(loginSchema),
});
export type ProxySettings = v.InferOutput<typeof settingsSchema>;

export const defaultProxySettings: ProxySettings = {
  bind: "*",
  primaryPort: 5000,
  readPort: 5001,
  pooledPort: 6432,
  admit: [],
  user: [],
  hasToken: false,
};

export interface ProxyOptions extends Partial<Omit<ProxySettings, "hasToken" | "login" | "isOwnAddress">> {
  readonly allUsers?: boolean;
  readonly tokenFile?: string;
  readonly nodeAddress?: string;
}

/** Keeps the settings for which no option is given. @throws CliError */
export function applyOptions(base: ProxySettings, options: ProxyOptions): ProxySettings {
  const { bind = base.bind, admit = base.admit, containers = base.containers ?? [], address = base.address } = options;
  const { primaryPort = base.primaryPort, readPort = base.readPort, pooledPort = base.pooledPort } = options;
  if (new Set([primaryPort, readPort, pooledPort]).size < 3)
    throw new CliError(
      "bad-usage",
      "the three addresses need different ports",
      "Check --primary-port, --read-port, --pooled-port.",
    );
  if (containers.length > 0 && !isLocalProxy({ bind })) {
    const hint = "Add --bind 127.0.0.1. To serve other hosts too, use --containers none and --admit.";
    throw new CliError("bad-usage", "--containers is for proxies that serve only their own host", hint);
  }
  const user = options.allUsers ? [] : (options.user ?? base.user);
  const kept = { hasToken: base.hasToken, login: base.login };
  return {
    bind,
    primaryPort,
    readPort,
    pooledPort,
    ...((options.poolMode ?? base.poolMode) === "session" && { poolMode: "session" }),
    admit,
    ...(containers.length > 0 && { containers }),
    address,
    user,
    ...kept,
  };
}

export function proxySettingsFile(directory: string): string {
  return join(directory, "proxy.json");
}

/** Returns null if there is no such file. @throws CliError */
export function readProxySettings(directory: string): ProxySettings | null {
  const file = proxySettingsFile(directory);
  const text = readFileIfThere(file);
  const settings = parseJson(settingsSchema, text);
  if (text === null || settings !== null) return settings;
  throw new CliError("no-pooler", `"${file}" is invalid`, 'Delete it, and run "pg_replica proxy setup" again.');
}

/** True if it serves only its own host and that host's containers. */
export function isLocalProxy({ bind }: Pick<ProxySettings, "bind">): boolean {
  return bind.split(",").every(isLoopback);
}

/** A container network's address may appear after the proxies have started, and PgBouncer would never bind it. */
export function listenAddress({ bind, containers }: ProxySettings): string {
  return containers === undefined ? bind : "*";
}

export function admittedNetworks({ admit, containers = [] }: ProxySettings): string[] {
  return [...admit, ...containers];
}

export function listenersOf(settings: ProxySettings): string {
  return `${listenAddress(settings)} ${settings.primaryPort} ${settings.readPort}`;
}

/** The addresses at which this machine's own applications reach the proxies. */
export function ownHosts({ bind }: ProxySettings): string[] {
  const loopbacks: Readonly<Record<string, string>> = { "*": "127.0.0.1", "0.0.0.0": "127.0.0.1", "::": "::1" };
  return bind.split(",").map((host) => loopbacks[host] ?? host);
}
