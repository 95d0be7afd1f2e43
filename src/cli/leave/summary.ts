/** The plan that `leave` prints. */
import { X509Certificate } from "node:crypto";
import { hostname } from "node:os";
import { advertisedHost } from "../../agent/adapters/location.js";
import { credentialFiles, credentialsDirectory } from "../../agent/adapters/provisioning/files.js";
import { bracketed } from "../../control/diagnosis/view.js";
import { lostWithState } from "../../postgres/prepare/consent.js";
import { readTextSync } from "../../storage/limited-read.js";
import { stateDirectories } from "../node/delete-state.js";
import { readSavedConfig } from "../node/patroni-config.js";
import type { LocalNode } from "../setup/local-node.js";
import { formatRows, nextLine } from "../setup/summary.js";
import type { PlainServer } from "./departure.js";
import { ownIssuer, usesOwnCredentials } from "./detach.js";
import { type Decision, leaderOf } from "./membership.js";
import { describeService, describeVariables } from "./services.js";

const outcomes = {
  primary: "become an ordinary, writable PostgreSQL server, without automatic failover",
  standby: "become an ordinary, read-only standby",
  witness: "stop, and its state and credentials will be deleted",
};

/** @param server null for a witness @param more the features' rows */
export function describeDeparture(
  node: LocalNode,
  { departure: { role, upstream }, view, agent }: Decision,
  server: PlainServer | null,
  more: Readonly<Record<string, string>>,
): string {
  const leader = view && leaderOf(view);
  const isLast = view?.members.length === 1 && role === "primary";
  const proxies = isLast ? (view.proxies ?? []).map(({ name }) => name) : [];
  const kept = stateDirectories(node).flatMap(lostWithState);
  const source = upstream === null ? "keeps its upstream, if it has one" : `streams from ${leader ?? "the primary"}`;
  const rows = {
    Cluster: agent && "removes this node first",
    Server: server && `${server.pgdata} is restarted, which disconnects its clients`,
    Service: server && describeService(server),
    Configuration: server && `${server.configFile}; parameters and access rules keep their effect`,
    Environment: server && node.service && describeVariables(server),
    Patroni:
      role === "primary" &&
      readSavedConfig(node.pgdata) !== null &&
      'if you return to it, it cannot fail over until you reset its pre_promote; see "Going back" in docs/setup/migration.md',
    Replication: {
      primary: "commits wait for none of the former members; pg_replica's slots are dropped, and yours stay",
      standby: `${source}, asynchronously; pg_replica's slots and the copies of the primary's are dropped`,
      witness: null,
    }[role],
    Extension: role === "primary" && "dropped in every database",
    Certificate: server && usesOwnCredentials(node) && describeCertificate(),
    Kept: server && kept.join(nextLine),
    ...more,
    Applications:
      isLast &&
      [
        `must connect to postgresql://${bracketed(advertisedHost(node) ?? hostname())}:${node.port}, or keep a URL that lists the nodes`,
        ...(proxies.length > 0 ? [`these proxies stop working: ${proxies.join(", ")}`] : []),
      ].join(nextLine),
  };
  const name = node.nodeId === "" ? "This node" : `Node "${node.nodeId}"`;
  return [`${name} will leave pg_replica and ${outcomes[role]}.`, "", ...formatRows(rows), ""].join("\n");
}

function describeCertificate(): string {
  const issuer = ownIssuer();
  const { validTo } = issuer ?? new X509Certificate(readTextSync(credentialFiles.cert));
  const day = new Date(validTo).toISOString().slice(0, 10);
  const fate = issuer === undefined ? `is no longer renewed, so replace it before ${day}` : `is renewed until ${day}`;
  return `stays in ${credentialsDirectory}, and ${fate}`;
}
