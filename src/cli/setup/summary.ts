/** What `setup` prints before and after its work. */

import { credentialsDirectory } from "../../agent/adapters/provisioning/files.js";
import { describeSetting } from "../../control/config/secrets.js";
import type { NodeView } from "../../control/view/node-view.js";
import { sizeMemory } from "../../postgres/config/memory-sizing.js";
import { memoryLimit } from "../../postgres/os/memory.js";
import { describeChoices } from "../node/database-choices.js";
import { remoteProxyNotice } from "../routing/remote-proxies.js";
import { describeCaCopy, nodeVerification, unverifiedWarning } from "../routing/tls.js";
import { clientUri } from "../routing/uri.js";
import { setAsideDirectory } from "./debian-files.js";
import type { Plan } from "./layout.js";
import type { Service } from "./service.js";
import { askServerUser } from "./steps.js";

const headlines = {
  first: "This machine will be the first node of a new cluster.",
  follower: "This machine will be the first node of a new standby cluster, which is read-only until you promote it.",
  standby: "This machine will join the cluster as a standby.",
  witness: [
    "This machine will join the cluster as a witness, which votes but holds no data.",
    "If the cluster has two data nodes, either one can then commit alone while the other is down. Those commits have a single copy,",
    'and are lost with its disk. To have them wait instead, run "pg_replica config set quorum.strict=on".',
  ].join("\n"),
};

/** @param credentials where they come from */
export async function describePlan(plan: Plan, credentials: string, service: Service): Promise<string> {
  const hasServer = plan.role !== "witness";
  const ports = Object.entries({ PostgreSQL: hasServer ? plan.port : 0, Raft: plan.raftPort, HTTP: plan.httpPort });
  const settings = [
    ...(plan.adopt ? await askServerUser({ kind: "changedSettings", plan }) : []),
    ...Object.entries(plan.set).map(([name, value]) => describeSetting(name, value)),
  ];
  const newData =
    plan.role === "standby" || plan.role === "follower"
      ? "cloned from the primary"
      : plan.restored
        ? "restored from a backup"
        : "new";
  const debianFate = plan.adopt
    ? "will be restarted under pg_replica, which disconnects its clients"
    : `has no tables; it will be stopped, and its configuration moved to ${setAsideDirectory(plan.debianCluster ?? "")}`;
  const rows = {
    "Cluster name": plan.name,
    "Node name": plan.nodeId,
    Address: plan.address,
    Ports: ports.flatMap(([use, port]) => (port === 0 ? [] : [`${port} (${use})`])).join(", "),
    PostgreSQL: plan.bindir,
    [hasServer ? "Data directory" : "State directory"]: `${plan.pgdata} (${plan.adopt ? "adopted in place" : newData})`,
    "WAL directory": plan.waldir,
    "Debian cluster": plan.debianCluster && `${plan.debianCluster} ${debianFate}`,
    Settings: settings.join(nextLine),
    Memory: hasServer && !plan.adopt && !plan.restored && (await describeMemory(plan)).join(nextLine),
    "pg_hba.conf": plan.adopt && "entries for the cluster's replication role are added; yours are kept",
    Credentials: `${credentialsDirectory} (${credentials})`,
    Service: service.summary,
  };
  const choices = [
    'These choices are permanent. To make others, see "pg_replica setup --help".',
    "",
    ...formatRows(describeChoices(plan.initdb)),
    "",
  ];
  const isNewDatabase = plan.role === "first" && !plan.adopt && !plan.restored;
  return [headlines[plan.role], "", ...formatRows(rows), "", ...(isNewDatabase ? choices : [])].join("\n");
}

export const nextLine = "\n".padEnd(20);

export function formatRows(rows: Readonly<Record<string, string | false | null | undefined>>): string[] {
  return Object.entries(rows).flatMap(([label, value]) => (value ? [`  ${label.padEnd(17)}${value}`] : []));
}

async function describeMemory({ memorySizing, role, set }: Plan): Promise<string[]> {
  if (memorySizing === false) return ["not sized for this machine"];
  const limit = memoryLimit();
  const sized = Object.entries(sizeMemory(limit, Number(set.max_connections) || undefined));
  const condition = role === "first" ? "" : ", if the primary's is and nothing overrides it";
  return [
    `sized for ${(limit / 2 ** 30).toFixed(1)} GB${condition} (--no-memory-sizing turns this off)`,
    ...sized.flatMap(([name, value]) => (name in set ? [] : [`${name} = ${value}`])),
  ];
}

export function describeAccess(view: NodeView): string {
  const hasProxies = view.proxies?.some(({ primaryPort, isLocal }) => primaryPort !== undefined && !isLocal) === true;
  const address = hasProxies ? ({ address: "primary" } as const) : {};
  const verification = nodeVerification(view);
  return [
    `Connection URI ("pg_replica uri${hasProxies ? " --address primary" : ""}" includes nodes that join later):`,
    `  ${clientUri(view, { dbname: "postgres", user: null, ...address })}`,
    ...(hasProxies ? remoteProxyNotice : []),
    ...(view.standbyCluster ? ["Until this cluster is promoted, connect with target_session_attrs=any instead."] : []),
    verification === null
      ? `Note that ${unverifiedWarning}.`
      : `It verifies the server, so ${describeCaCopy(verification)}.`,
    "",
    view.standbyCluster
      ? "To admit another application, run this on a node of each cluster, with its network and role:"
      : "To admit an application, run this on any node, with its network and role:",
    "  pg_replica config allow 192.0.2.0/24 --user app",
    ...(hasProxies ? ["If the proxies are outside that network, repeat it with their addresses."] : []),
    // A standby cluster cannot register a proxy.
    ...(view.standbyCluster ? [] : localProxyAdvice),
  ].join("\n");
}

const localProxyAdvice = [
  "To give it a URL that survives the loss of any node, get a token:",
  "  pg_replica proxy token --user app --dbname app",
  "Then install the package pg-replica-proxy on the application's host, and give it the token there:",
  "  pg_replica proxy setup --token-file -",
];

export function describeMissingNodes(missing: number, token: string | null, hasProxies = false): string {
  const command = `pg_replica setup${hasProxies ? " --proxies" : ""} --join`;
  const need = `Automatic failover needs ${missing === 1 ? "one more node" : `${missing} more nodes`}.`;
  if (token === null)
    return `${need} Run "${command} TOKEN" on another machine; "pg_replica token create" prints a token.`;
  return `${need} Within an hour, run this on each new machine, and keep the token secret:\n  ${command} ${token}`;
}
