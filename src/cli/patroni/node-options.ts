/** Converts the paths, addresses and roles in a node's patroni.yml to options for `init` and `join`. */
import { isAbsolute, join } from "node:path";
import { bracketed } from "../../control/diagnosis/view.js";
import { formatConninfo } from "../../postgres/client/conninfo.js";
import type { Entry } from "./source.js";

export interface PatroniNode {
  readonly name: string;
  readonly config: Entry;
}

const anyAddress = /^(\*|0\.0\.0\.0|::|)$/;

/** @param tags the node's converted tags, which must apply before the cluster configuration does */
export function adoptionOptions(
  { name, config }: PatroniNode,
  all: readonly PatroniNode[],
  tags: readonly string[],
): string[] {
  const text = (path: string) => config.at(`postgresql.${path}`).text();
  const { host, port = "5432" } = serverAddress(config);
  const user = text("authentication.superuser.username") ?? "postgres";
  const replicationUser = text("authentication.replication.username");
  const configDirectory = text("config_dir");
  const peers = all.flatMap((node) => {
    const address = serverAddress(node.config).host;
    return address ? [`${node.name}=${bracketed(address)}`] : [];
  });
  const api = config.at("restapi.listen");
  const { host: apiHost, port: apiPort } = splitAddress(api.text());
  if (!anyAddress.test(apiHost))
    api.reject("only the port is kept; restrict the address with pg_replica.listen_addresses");
  const options = {
    "-D": text("data_dir"),
    "--bindir": text("bin_dir"),
    "--config-file": configDirectory && join(configDirectory, `${text("config_base_name") ?? "postgresql"}.conf`),
    "--node-id": name,
    "--peers": peers.length > 1 && peers.join(","),
    "--listen-addresses": splitAddress(text("listen")).host,
    "--http-port": apiPort,
    "--advertise-dsn": host && formatConninfo(new Map(Object.entries({ host, port, user, dbname: "postgres" }))),
    "--replication-user": replicationUser !== user && replicationUser,
  };
  const settings = { "pg_replica.tags": tags.join(", "), ...httpsSettings(config.at("restapi")) };
  return [
    ...Object.entries(options).flatMap(([option, value]) => (value ? [option, value] : [])),
    ...Object.entries(settings).flatMap(([setting, value]) => (value ? ["--set", `${setting}=${value}`] : [])),
  ];
}

/** Keeps the REST API's certificate, so that a load balancer's checks go on with the same TLS. */
function httpsSettings(api: Entry): Record<string, string | undefined> {
  const file = (key: string) => {
    const path = api.at(key).text();
    if (!path || isAbsolute(path)) return path;
    api.at(key).reject("the path must be absolute");
    return undefined;
  };
  const certificate = file("certfile");
  if (!certificate) return {};
  const verification = api.at("verify_client").text() ?? "none";
  // Here, a client certificate is enough to change the cluster. Patroni may have asked for more.
  const isRestricted = ["authentication", "allowlist", "allowlist_include_members"].some((key) => api.at(key).exists);
  const authority = file("cafile");
  if (authority && verification !== "none" && isRestricted)
    api.at("cafile").reject("as pg_replica.http_tls_ca_file, it would let a certificate alone change the cluster");
  return {
    "pg_replica.http_tls_cert_file": certificate,
    "pg_replica.http_tls_key_file": file("keyfile") ?? certificate,
    "pg_replica.http_tls_ca_file": verification === "none" || isRestricted ? undefined : authority,
    "pg_replica.http_protect_reads": verification === "required" ? "on" : undefined,
  };
}

function serverAddress(config: Entry): ReturnType<typeof splitAddress> {
  const listen = splitAddress(config.at("postgresql.listen").text());
  const connect = splitAddress(config.at("postgresql.connect_address").text());
  const host = connect.host || (anyAddress.test(listen.host) || listen.host.includes(",") ? "" : listen.host);
  return { host, port: connect.port ?? listen.port };
}

/** In Patroni's syntax, one port follows a comma-separated list of hosts. */
function splitAddress(text = ""): { host: string; port: string | undefined } {
  const [, host = "", port] = /^(.*?)(?::(\d+))?$/.exec(text.trim()) ?? [];
  return { host: host.replace(/[[\]]/g, ""), port };
}
