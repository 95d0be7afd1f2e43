/** Chooses the TLS parameters of a connection URI. By default, the URI verifies the server if the nodes verify one another. */

import type { NodeView } from "../../control/view/node-view.js";
import { parseConninfo } from "../../postgres/client/conninfo.js";
import { loopbackHosts } from "../../transport/pki.js";
import type { Connection, Endpoint, Warn } from "./drivers.js";
import type { UriOptions } from "./uri-options.js";

/** Where a proxy in its default directory keeps the certificates for the applications on its host. */
export const proxyCaFile = "/var/lib/pg_replica-proxy.public/ca.crt";

export const unverifiedWarning =
  'this URL does not verify the server, because no CA for the servers is known; "pg_replica secure" creates one';

type Tls = Connection["tls"];

export interface Route {
  readonly endpoints: readonly Endpoint[];
  /** True if the endpoints are proxies on the client's own host. */
  readonly isLocal: boolean;
}

/** The TLS parameters with which each data node is reached by the others. */
function memberTls({ members }: NodeView): Tls[] {
  const parsed = members.flatMap(({ role, dsn }) => (role === "witness" ? [] : parseConninfo(dsn)));
  return parsed.map((one) => ({ sslmode: one.get("sslmode"), sslrootcert: one.get("sslrootcert") }));
}

/** If the nodes insist on TLS among themselves, every server offers it, and a client must not settle for less. */
export function nodesUseTls(view: NodeView): boolean {
  return memberTls(view).every(({ sslmode = "" }) => /^(require|verify-)/.test(sslmode));
}

/** The parameters that verify every server, with a path on the nodes. Null if the nodes do not all verify one another. */
export function nodeVerification(view: NodeView): Tls | null {
  const all = memberTls(view);
  if (!all.every(({ sslmode }) => sslmode?.startsWith("verify-"))) return null;
  return all.find(({ sslmode }) => sslmode === "verify-ca") ?? all[0] ?? null;
}

export function tlsParameters(view: NodeView, options: UriOptions, route: Route, warn: Warn): Tls {
  const { address, sslmode } = options;
  const sslrootcert = options.sslrootcert || undefined;
  const isLoopback = route.endpoints.every(({ host }) => loopbackHosts.includes(host));
  // Through HAProxy a client gets the certificate of a node, which names at most the loopback address of the proxy's host.
  const isHaproxy = address === "primary" || address === "read";
  if (isHaproxy && sslmode === "verify-full" && !isLoopback) {
    warn(
      "verify-full fails unless every node's certificate names the proxies' hosts; otherwise use --sslmode verify-ca",
    );
  }
  if (sslmode !== undefined) return { sslmode, sslrootcert };

  const verifying = isHaproxy && !(isLoopback && options.coversLoopback) ? "verify-ca" : "verify-full";
  if (address === "pooled" && sslrootcert !== undefined) {
    warn(
      "if PgBouncer has its self-signed certificate, put each pooler.crt in the CA file; one that does not name its host needs --sslmode verify-ca",
    );
  }
  if (sslrootcert !== undefined) return { sslmode: verifying, sslrootcert };

  const nodes = nodeVerification(view);
  if (nodes === null) {
    // PgBouncer always requires TLS.
    const isEncrypted = nodesUseTls(view) || address === "pooled";
    if (!isLoopback) warn(unverifiedWarning);
    return { sslmode: isEncrypted ? "require" : undefined, sslrootcert: undefined };
  }
  if (route.isLocal) {
    // The gateway of a container network need not be in PgBouncer's certificate either.
    return { sslmode: isLoopback ? verifying : "verify-ca", sslrootcert: proxyCaFile };
  }
  if (address === "pooled") {
    warn(`put each proxy's pooler.crt in ${proxyCaFile} on the client, or name another file with --sslrootcert`);
    return { sslmode: verifying, sslrootcert: proxyCaFile };
  }
  // libpq accepts the system's CAs only with verify-full.
  if (nodes.sslrootcert === "system") return nodes;
  warn(describeCaCopy(nodes));
  return isHaproxy ? { ...nodes, sslmode: verifying } : nodes;
}

export function describeCaCopy({ sslrootcert = "~/.postgresql/root.crt" }: Tls): string {
  return `copy ${sslrootcert} from a node to the same path on the client; if the application cannot read that path, as on a node, name another with "pg_replica uri --sslrootcert"`;
}
