/** `pg_replica haproxy`: a configuration that works, made of the members as they are. Pure but for the asking. */

import type { MemberView, NodeView } from "../../control/types.js";
import { bracketed, splitAddress } from "../../control/view.js";
import { findAgent, readView, type TargetOptions } from "../client/agent-client.js";
import { CliError } from "../errors.js";
import type { Terminal } from "../output/terminal.js";

export interface HaproxyOptions {
  readonly bind: string;
  readonly port: number;
  readonly replicaPort: number;
  /** Who signs the nodes' HTTP certificates; needed when they have some. */
  readonly cacert?: string | undefined;
}

export async function runHaproxy(flags: TargetOptions, options: HaproxyOptions, terminal: Terminal): Promise<void> {
  terminal.print(haproxyConfig(await readView(await findAgent(flags)), options));
}

/** @throws CliError when a node has no HTTP endpoint, or an address that can not stand in such a file. */
export function haproxyConfig(view: NodeView, options: HaproxyOptions): string {
  const nodes = view.members.filter((member) => member.role !== "witness").sort((a, b) => (a.name < b.name ? -1 : 1));
  if (nodes.length === 0) throw new CliError("no-members", "the cluster has no data node yet", "", 1);
  const servers = nodes.map((member) => serverLine(member, options.cacert));
  return [
    `# Made by "pg_replica haproxy" for cluster ${view.clusterId ?? "?"}.`,
    `# Port ${options.port} leads to the primary, port ${options.replicaPort} to the standbys. Make it again when a node joins or leaves.`,
    "global",
    "    maxconn 1000",
    "",
    "defaults",
    "    mode tcp",
    "    timeout connect 3s",
    "    timeout client  30m",
    "    timeout server  30m",
    "    timeout check   2s",
    "",
    ...listen("primary", `${options.bind}:${options.port}`, "/primary", "500ms", servers),
    "",
    ...listen("replicas", `${options.bind}:${options.replicaPort}`, "/replica", "1s", servers, "    balance leastconn"),
  ].join("\n");
}

function listen(
  name: string,
  bind: string,
  path: string,
  interval: string,
  servers: readonly string[],
  ...more: readonly string[]
): string[] {
  return [
    `listen ${name}`,
    `    bind ${bind}`,
    ...more,
    `    option httpchk GET ${path}`,
    "    http-check expect status 200",
    `    default-server inter ${interval} fall 2 rise 1 on-marked-down shutdown-sessions`,
    ...servers,
  ];
}

function serverLine(member: MemberView, cacert: string | undefined): string {
  const address = /^https?:\/\/([^/]+)\/patroni$/.exec(member.apiUrl ?? "")?.[1];
  if (address === undefined) {
    throw new CliError(
      "no-http",
      `${member.name} has no HTTP endpoint that HAProxy could ask`,
      "Set pg_replica.http_port on every node.",
    );
  }
  const check = splitAddress(address);
  for (const host of [member.host, check.host]) {
    if (!/^[A-Za-z0-9._:-]+$/.test(host)) {
      throw new CliError(
        "bad-host",
        `the address "${host}" of ${member.name} can not stand in a HAProxy file`,
        "Set pg_replica.advertise_dsn to a host name or an address.",
      );
    }
  }
  const other = check.host === member.host ? "" : ` addr ${check.host}`;
  const tls =
    member.apiUrl?.startsWith("https:") === true ? ` check-ssl verify required ca-file ${caFile(cacert)}` : "";
  return `    server ${member.name} ${bracketed(member.host)}:${member.port} check${other} port ${check.port}${tls}`;
}

function caFile(path: string | undefined): string {
  if (path !== undefined && /^[A-Za-z0-9._/-]+$/.test(path)) return path;
  throw new CliError(
    "no-cacert",
    "the nodes' health checks use TLS, and HAProxy has to know who signed their certificates",
    "Name the file as HAProxy will find it: --cacert /etc/haproxy/pg_replica-ca.pem (no blanks in it).",
  );
}
