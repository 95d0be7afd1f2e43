/**
 * The files of an HAProxy that a controller directs. Unlike the output of `pg_replica haproxy`, it does not ask the agents itself,
 * because health checks cannot warn of a switchover. The files name no server, since a saved primary may have
 * become a standby. The controller adds the servers while HAProxy runs, so a new node takes no reload.
 */

import { createHash } from "node:crypto";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { tcpTimeouts } from "../../../../cli/routing/timeouts.js";
import { bracketed } from "../../../../control/diagnosis/view.js";
import { readFileIfThere, replaceFileDurably } from "../../../../storage/durable-file.js";
import { type AdmissionVerdict, ownHost } from "../../state/admission.js";
import { holdLimitMs } from "../../state/route.js";
import { writeIfChanged } from "./files.js";
import { awaitingRules } from "./hba.js";
import {
  admittedNetworks,
  isLocalProxy,
  listenAddress,
  listenersOf,
  type ProxySettings,
  proxySettingsFile,
  readProxySettings,
} from "./settings.js";

export const listeners = ["primary", "read"] as const;
export type Listener = (typeof listeners)[number];

export interface Routing {
  /** All data nodes. `ip` is null until the host name has been resolved. */
  readonly servers: ReadonlyArray<{ readonly name: string; readonly ip: string | null; readonly port: number }>;
  /** The servers that get new sessions. */
  readonly targets: Readonly<Record<Listener, readonly string[]>>;
  /** Null keeps those that HAProxy has. */
  readonly verdicts: Readonly<Record<Listener, readonly AdmissionVerdict[] | null>>;
}

export const closedRouting: Routing = {
  servers: [],
  targets: { primary: [], read: [] },
  verdicts: { primary: [], read: [] },
};

/** These get the new sessions of a listener without targets. No node has such a name. */
export const waitingServers = ["WAITING", "WAITING_2"];
/** Receives their attempts, and has a table of the clients that have left. */
export const waitingFrontend = "waiting";
/** While it is enabled, it gets those sessions instead. */
export const refusingServer = "NO_PRIMARY";
/** Carries the attempts of the primary address's waiting sessions. When its sessions end, those try again at once. */
export const relayServer = "relay/silent";
/** Has a listener's targets even while its sessions wait, because the query to cancel may still be running there. */
export const cancelBackend = (listener: Listener) => `${listener}-cancel`;
/** Ends only a wait that the controller does not end, as during a very slow promotion. */
const waitLimitMs = 600_000;
const maxSessions = 8000;
export const connectAttemptMs = 500;
/** How long HAProxy trusts the primary address's target after the controller has confirmed it. */
export const confirmedForMs = 3000;
/** The time that the controller then gets to name another. */
const doubtMs = 1000;
const refusalCheck = `check inter ${connectAttemptMs}ms rise 1 fall 1 observe layer4 error-limit 1 on-error mark-down`;

export function haproxyPaths(directory: string) {
  return {
    config: join(directory, "haproxy.cfg"),
    pid: join(directory, "haproxy.pid"),
    worker: join(directory, "worker"),
    master: join(directory, "master"),
    waiting: join(directory, "wait"),
    relay: join(directory, "relay"),
    refusal: join(directory, "refuse"),
    clients: (listener: Listener) => join(directory, `${listener}-clients.map`),
  };
}

export function haproxyArguments(directory: string): string[] {
  const { master, config, pid } = haproxyPaths(directory);
  return ["-W", "-S", `${master},mode,600`, "-p", pid, "-f", config];
}

/** Writes proxy.json, and lets HAProxy start. Until the rules arrive, it keeps the expected clients waiting, and refuses others. */
export function writeProxySettings(directory: string, settings: ProxySettings): void {
  const before = readProxySettings(directory);
  const { config, clients } = haproxyPaths(directory);
  if (before === null || listenersOf(before) !== listenersOf(settings) || !existsSync(config)) {
    // The rules either admit all of these or no client at all, so a waiting client cannot slip past them.
    const chosen = admittedNetworks(settings);
    const networks = chosen.length > 0 && !isLocalProxy(settings) ? chosen : [...chosen, ...ownHost(false)];
    const lines = [awaitingRules, ...networks.map((network) => `${network} admitted`), ""];
    for (const listener of listeners) replaceFileDurably(clients(listener), lines.join("\n"));
  }
  replaceFileDurably(proxySettingsFile(directory), JSON.stringify(settings));
  saveConfig(directory);
}

export function awaitsRules(directory: string, listener: Listener): boolean {
  return readFileIfThere(haproxyPaths(directory).clients(listener))?.startsWith(awaitingRules) === true;
}

export function saveVerdicts(directory: string, verdicts: Routing["verdicts"]): void {
  for (const listener of listeners) {
    const lines = verdicts[listener]?.map(({ network, kind }) => `${network} ${kind}\n`);
    if (lines !== undefined) writeIfChanged(haproxyPaths(directory).clients(listener), lines.join(""));
  }
}

/** Brings haproxy.cfg in line with proxy.json. Returns its revision, which HAProxy shows as its description, or null without proxy.json. */
export function saveConfig(directory: string): string | null {
  const { config } = haproxyPaths(directory);
  // `proxy setup` writes the two files in the other order, so a controller never finds the new file with the former settings.
  const saved = readFileIfThere(config);
  const settings = readProxySettings(directory);
  if (settings === null) return null;
  const revision = digest(configText(directory, settings, "")).toString("hex", 0, 8);
  const text = configText(directory, settings, revision);
  if (text !== saved) writeIfChanged(config, text);
  return revision;
}

export function digest(text: string): Buffer {
  return createHash("sha256").update(text).digest();
}

/**
 * A log line cannot have a condition. Its outcome is rewritten instead, by the first of these patterns that matches a text such as
 * "primary:db1/0". That has the backend, the last server that HAProxy has tried, and a 0 if the connection was made.
 */
const outcomes = [
  [":RULES/", "refused by the access rules; see pg_replica doctor"],
  [`:${refusingServer}/0$`, "refused because no primary is available"],
  [`:${waitingServers[0]}`, "dropped while it waited for a primary"],
  ["/0$", "admitted"],
  ["-cancel:", "dropped because its cancel request could not be delivered"],
  [`:${refusingServer}/`, "dropped because no primary is available and the controller does not answer"],
  [":", "dropped before a node accepted it"],
];

/** Only a printed expression can set a variable, so the first one prints a dash. */
const logFormat =
  "%t %[bc_err,set-var(txn.error),regsub(.+,-)] client %[var(sess.client)] on the %f address " +
  "(node %[srv_name,set-var(txn.node)], from port %bp) was %[be_name,concat(:,txn.node),concat(/,txn.error)," +
  `${outcomes.map(([pattern, text]) => `regsub(.*${pattern}.*,${text})`).join()}]`;

function configText(directory: string, settings: ProxySettings, revision: string) {
  const paths = haproxyPaths(directory);
  const tcp = tcpTimeouts(holdLimitMs);
  const refusing = `server ${refusingServer} unix@${paths.refusal} id 1000100 disabled ${refusalCheck}`;
  // A TLS 1.3 handshake would begin by generating a key.
  const waiting = (path: string, at: number) =>
    `server ${waitingServers[at]} unix@${path} id ${1000101 + at} ssl verify none force-tlsv12 sni var(sess.client),concat(:,sess.port)`;
  const ownServers = {
    primary: [
      "# A session gets the server with the lowest ID, except the one that has just failed it. The nodes have the lowest.",
      "# These are not backups, because HAProxy sleeps after an error unless two servers are active.",
      refusing,
      ...waitingServers.map((_, at) => waiting(paths.relay, at)),
    ],
    read: [
      "# Only the first enabled backup is used. No node gets these IDs.",
      "# Without the check, a session would use up its retries at once if the controller has died.",
      `${refusing} backup`,
      `${waiting(paths.waiting, 0)} backup`,
    ],
  };
  const section = (listener: Listener, port: number, balance: readonly string[], more: readonly string[]) =>
    [
      `listen ${listener}`,
      ...bindAddresses(listenAddress(settings)).map(
        (ip) => `bind ${bracketed(ip)}:${port}${ip.includes(":") ? " v6only" : ""}`,
      ),
      "# PostgreSQL sees only this proxy's address and port. The line is written when the connection is made.",
      `log-format '${logFormat}'`,
      "tcp-request session set-var(sess.client) src",
      "tcp-request session set-var(sess.port) src_port",
      ...balance,
      ...more,
      `acl admitted var(sess.client),map_ip(${paths.clients(listener)}) -m str admitted`,
      "tcp-request content set-var(txn.node) str(RULES) unless admitted",
      "tcp-request content reject unless admitted",
      `tcp-request inspect-delay ${doubtMs}ms`,
      ...(listener === "primary" ? ["tcp-request content accept if { var(sess.in_doubt) -m found } WAIT_END"] : []),
      "# A cancel request has this code in place of the protocol version. A client sends its first packet at once.",
      "tcp-request content accept if { req.len ge 8 }",
      `use_backend ${cancelBackend(listener)} if { req.payload(4,4) -m bin 04d2162e }`,
      "# Ends the sessions of clients that have given up, if HAProxy notices them before the controller does.",
      "option abortonclose",
      ...ownServers[listener],
    ].join("\n    ") +
    [
      `\n\nbackend ${cancelBackend(listener)}`,
      "# The client waits until this connection closes.",
      "retries 2",
      "timeout server 5s",
      ...balance,
    ].join("\n    ");
  return `# Rewritten by "pg_replica proxy follow". To change it, run "pg_replica proxy setup".
global
    description ${revision}
    stats socket ${paths.worker} mode 600 level admin expose-fd listeners
    maxconn ${maxSessions}
    no strict-limits
    # A busy HAProxy would otherwise make attempts faster than it accepts them. Once a backlog is full, sessions use up their retries at once.
    tune.maxaccept 1000
    # From 3.3 on, the default would end the sessions that have outlasted 50 reloads.
    mworker-max-reloads 1000000
    # Another HAProxy on the same port would otherwise get half of the clients.
    noreuseport
.if version_atleast(3.5-dev0)
    # By default, these versions move to an empty root directory, from which they cannot reach the sockets below.
    chroot /
.endif

defaults
    mode tcp
    log stderr format raw daemon
    # Short attempts move a connecting client from a lost primary to its successor.
    timeout connect ${connectAttemptMs}ms
    retries ${waitLimitMs / connectAttemptMs}
    option redispatch 1
    # These would end idle sessions and long queries. HAProxy accepts no more than 24 days.
    timeout client 24d
    timeout server 24d
    option tcpka
${["cli", "srv"].map((side) => `    ${side}tcpka-idle ${tcp.idleSeconds}s\n    ${side}tcpka-intvl ${tcp.intervalSeconds}s\n    ${side}tcpka-cnt ${tcp.count}`).join("\n")}

${section(
  "primary",
  settings.primaryPort,
  ["balance first"],
  [
    "# If HAProxy was frozen, its target may be a standby by now. The first sessions afterwards give the controller time to say so.",
    "# That happens only once, so a controller that has died does not slow every session down.",
    "acl unconfirmed date(0,ms),sub(proc.confirmed_until) gt 0",
    "tcp-request session set-var(proc.doubted_at) date(0,ms) if unconfirmed",
    "tcp-request session unset-var(proc.confirmed_until) if unconfirmed",
    `tcp-request session set-var(sess.in_doubt) bool(true) if { date(0,ms),sub(proc.doubted_at) 0:${doubtMs} }`,
  ],
)}

${section(
  "read",
  settings.readPort,
  [
    "# Cancel requests and the workers of a parallel dump must reach the standby that has the client's other sessions.",
    "balance source",
    "hash-type consistent",
  ],
  [
    "# Local clients have the same address on every host, and would all choose the same standby.",
    "# They get an address in 127.0.0.0/8 that follows from the host's name.",
    `tcp-request session set-src hostname,sha2,bytes(0,3),hex,hex2i,add(${127 << 24}) if { src 127.0.0.0/8 ::1 }`,
  ],
)}

# The controller can end all sessions of a server with one command, but not those of a frontend.
listen relay
    bind unix@${paths.relay} mode 600 backlog ${maxSessions}
    no log
    # Further attempts wait in the backlog, and leave the global maxconn to clients.
    maxconn 1000
    # At maxconn, these sessions must not hold the places that their other ends are waiting for.
    timeout server ${2 * connectAttemptMs}ms
    timeout server-fin 1ms
    server silent unix@${paths.waiting}

# This never answers the TLS handshake, so the attempt times out, and the session tries again until there is a target.
# Leaving sessions in the listen queue would be simpler, but "set maxconn frontend" then hangs HAProxy 2.6.
frontend ${waitingFrontend}
    bind unix@${paths.waiting} mode 600
    no log
    tcp-request inspect-delay ${2 * connectAttemptMs}ms
    # The controller enters the clients that have given up. Their handshakes do get an answer, and their sessions then end.
    stick-table type string len 64 size ${maxSessions} expire ${2 * connectAttemptMs}ms store gpt0
    tcp-request content accept if { req.ssl_sni,in_table(${waitingFrontend}) }
    tcp-request content reject if WAIT_END
    default_backend departed

backend departed
    retries 0
    server controller unix@${paths.refusal}
`;
}

/** IPv4 gets a socket of its own, so that its clients are not matched as IPv6 addresses. */
export function bindAddresses(bind: string): string[] {
  if (bind !== "*") return bind.split(",");
  return existsSync("/proc/net/if_inet6") ? ["0.0.0.0", "::"] : ["0.0.0.0"];
}
