/** The settings and pg_hba.conf entries that `secure` gives a server. Whatever its clients may depend on stays. */
import { credentialFiles as files } from "../../../agent/adapters/provisioning/files.js";
import type { AgentConfig } from "../../../control/config/agent-config.js";
import { parseBoolean } from "../../../control/config/parameters.js";
import { splitAddress } from "../../../control/diagnosis/view.js";
import type { Member } from "../../../control/state/member.js";
import { databaseOf, parseConninfo, withParameters } from "../../../postgres/client/conninfo.js";
import { noRootCertificate } from "../../../postgres/client/required-tls.js";
import { hbaBegin, hbaEnd, replicationRules, withHbaLines } from "../../../postgres/config/settings.js";
import { splitLines, toRaw } from "../../../postgres/formats/config-file.js";

export interface SecuredNode {
  readonly config: AgentConfig;
  readonly self: Member;
  readonly clusterId: string;
  readonly isStandbyCluster: boolean;
}

export const agentSettings = {
  "pg_replica.secret_file": files.secret,
  "pg_replica.tls_cert_file": files.cert,
  "pg_replica.tls_key_file": files.key,
  "pg_replica.tls_ca_file": files.ca,
};

export interface SecuredServer {
  readonly settings: Readonly<Record<string, string>>;
  /** The new pg_replica.advertise_dsn. */
  readonly dsn: string;
  /** `SecuringStatus.keeps` */
  readonly keeps: string[];
}

/**
 * Gives the same result once it has been applied.
 * @param address the node's Raft address, whose host its certificate names
 * @param hasPlaceholder true if the server's certificate is the one that `init` or Debian creates
 */
export function secureServer(
  values: ReadonlyMap<string, string>,
  dsn: string,
  address: string,
  hasPlaceholder = false,
): SecuredServer {
  const before = parseConninfo(dsn);
  const isOn = parseBoolean(values.get("ssl") ?? "") === true;
  const verifies = before.get("sslmode")?.startsWith("verify") === true;
  const certificate = values.get("ssl_cert_file");
  const hasRoot = (before.get("sslrootcert") ?? noRootCertificate) !== noRootCertificate;
  const isPlaceholder = hasPlaceholder && !verifies && !hasRoot;
  const keepsCertificate = isOn && certificate !== files.cert && !isPlaceholder;
  const keepsCa = isOn && !["", files.ca].includes(values.get("ssl_ca_file") ?? "");
  // These had no effect so far, and would make the server reject the nodes' certificates.
  const noLists = ["ssl_crl_file", "ssl_crl_dir"].flatMap((name) => (values.get(name) ? [[name, ""]] : []));
  const sslmode = before.get("host") === splitAddress(address).host ? "verify-full" : "verify-ca";
  return {
    settings: {
      ...(!isOn && { ssl: "on" }),
      ...(!keepsCertificate && { ssl_cert_file: files.cert, ssl_key_file: files.key }),
      ...(!keepsCa && { ssl_ca_file: files.ca, ...Object.fromEntries(noLists) }),
    },
    dsn: withParameters(dsn, {
      dbname: databaseOf(dsn),
      passfile: files.passwords,
      ...(!verifies && { sslmode: "require" }),
      ...(!keepsCertificate && { sslmode, sslrootcert: files.ca, sslcrl: null, sslcrldir: null }),
      ...(!keepsCa && { sslcert: files.cert, sslkey: files.key }),
    }),
    keeps: [...(keepsCertificate ? ["ssl_cert_file"] : []), ...(keepsCa ? ["ssl_ca_file"] : [])],
  };
}

/**
 * The former entries become the operator's, because other programs may log in through them. For the same reason, a role that
 * the cluster does not have to itself is only admitted, and after all other entries.
 */
export function secureHba(hba: string, role: string, isOwnRole: boolean, dsn: string): string {
  const hasCertificate = parseConninfo(dsn).has("sslcert");
  // A password that the operator chose is not enough for a login from any address.
  if (!isOwnRole && !hasCertificate) return hba;
  const [admit, reject] = replicationRules(role, hasCertificate);
  const lines = splitLines(hba);
  if (lines.some((line) => line.trim() === toRaw(admit))) return hba;
  const rest = lines.filter((line) => ![hbaBegin, hbaEnd].includes(line.trim())).join("");
  return isOwnRole ? withHbaLines("", [admit, reject]) + rest : withHbaLines(rest, [admit]);
}
