/** The readiness checks that touch the real server, its files and its peers. */

import type { X509Certificate } from "node:crypto";
import type { AgentConfig } from "../../control/config/agent-config.js";
import { describeError } from "../../control/errors.js";
import type { ControlState } from "../../control/state/control-state.js";
import type { Member } from "../../control/state/member.js";
import { type Finding, findingOf, restartBlocker, skipped, warning } from "../../control/values/findings.js";
import { formatToken } from "../../control/values/token.js";
import type { NodeView } from "../../control/view/node-view.js";
import { LocalChecks } from "../../postgres/checks/local-checks.js";
import { checkResources, readResourceUse } from "../../postgres/checks/resources.js";
import { parseConninfo } from "../../postgres/client/conninfo.js";
import { checkPeerLogin } from "../../postgres/client/peer-login.js";
import { checkWayBack } from "../../postgres/cluster-config/way-back.js";
import type { LocalServer } from "../../postgres/types.js";
import { checkDivergedWal, checkUnkeptWal } from "../../postgres/wal/diverged-wal.js";
import { certificateEndMs, describeExpiry, type TlsFiles } from "../../transport/credentials.js";
import { parseCertificates } from "../../transport/pki.js";
import type { ReadinessProbes } from "../environment.js";
import { hintOf } from "../errors.js";
import { modeOf } from "../runtime/mode.js";
import { type Credentials, loadCredentials, loadHttpConfigToken, loadHttpTls, loadHttpToken } from "./credentials.js";
import { isProvisioned, readClusterFacts, secureHint, securingUnfinished } from "./provisioning/files.js";
import { checkJoinSecret } from "./provisioning/join-secret.js";
import { checkRenewal } from "./provisioning/own-certificate.js";
import { checkAdvertisedAddress, checkListener } from "./provisioning/place.js";
import { readConfigFacts } from "./setting-facts.js";
import { checkConfig, isRejected } from "./setting-rules.js";
import type { RunTask } from "./tasks/protocol.js";

export function createProbes(
  config: () => AgentConfig,
  server: Pick<LocalServer, "inspect">,
  runTask: RunTask,
  state: () => ControlState | null,
  view: () => NodeView | null,
): ReadinessProbes {
  const checkShares = createResourceProbe(config, server, state);
  const installation = config().server;
  const checks = new LocalChecks(installation, {
    inspect: (text, values) => server.inspect(text, values),
    versionNum: installation.versionNum,
    hooks: config,
  });
  return {
    local: async (reparse) => {
      const { findings, values, hbaText } = await checks.run(reparse);
      const setting = (name: string) => values.get(`pg_replica.${name}`) ?? "";
      const own = [...checkIdentity(config(), setting), ...(await checkCredentials(config(), setting))];
      const shares = await checkShares();
      const { stateDir, nodeId } = config();
      const token = state()?.current;
      const walChecks = [
        checkDivergedWal(stateDir),
        token ? checkUnkeptWal(stateDir, formatToken(token), nodeId) : Promise.resolve([]),
      ];
      const lostWal = await Promise.all(
        walChecks.map((check) => check.catch((error: unknown) => [skipped("loss", error)])),
      );
      const isServerUp = () =>
        server.inspect("SELECT").then(
          () => true,
          () => false,
        );
      const listener = await checkListener(config(), values.get("listen_addresses") ?? "", isServerUp);
      const found = [...findings, ...own, ...shares, ...(await checkAdvertisedAddress(config(), view())), ...listener];
      const advice = await checkSettings(config(), values, found).catch((error: unknown) => [
        skipped("settings", error),
      ]);
      return {
        findings: [...found, ...advice, ...lostWal.flat()],
        hbaText,
        hasPriorityTag: /failover_priority/i.test(setting("tags")),
      };
    },
    copy: () => runTask("checkCloning", installation),
    login: checkLogins,
    upstream: async (request) => {
      const self = state()?.members.findLast(({ name }) => name === config().nodeId);
      const findings = await runTask("checkUpstream", { ...request, installation });
      if (self === undefined || request.dsn === null) return findings;
      const back = checkWayBack((text, values) => server.inspect(text, values), self, request.dsn);
      return [...findings, ...(await back.catch((error: unknown) => [skipped("upstream", error)]))];
    },
    archive: (request) => runTask("findUnfetchedWal", { ...request, pgdata: installation.pgdata }),
  };
}

export function withFindings(probes: ReadinessProbes, more: () => readonly Finding[]): ReadinessProbes {
  return {
    ...probes,
    local: async (reparse) => {
      const result = await probes.local(reparse);
      return { ...result, findings: [...result.findings, ...more()] };
    },
  };
}

/** These are only warnings, because the node runs. Another check that names the same setting says what it blocks. */
async function checkSettings(
  { server }: AgentConfig,
  values: ReadonlyMap<string, string>,
  found: readonly Finding[],
): Promise<Finding[]> {
  if (isRejected(found)) return [];
  const facts = await readConfigFacts(server.pgdata, values, String(server.port));
  return checkConfig({ ...facts, isMember: true })
    .filter(({ setting }) => !found.some(({ subject }) => subject === setting))
    .map(({ setting, problem, fix }) => warning("settings", setting, `${setting}: ${problem}`, fix));
}

/** A witness has only its certificates to check. Returns null for any other agent. */
export function createWitnessProbes(config: () => AgentConfig, view: () => NodeView | null): ReadinessProbes | null {
  if (modeOf(config()).hasData || config().tlsCertFile === "") return null;
  return {
    local: async () => {
      const findings = await checkLoaded(await loadCredentials(config()), config());
      return {
        findings: [...findings, ...(await checkAdvertisedAddress(config(), view()))],
        hbaText: null,
        hasPriorityTag: true,
      };
    },
    copy: async () => [],
    login: async () => [],
  };
}

async function checkLoaded({ tls, isUnfinished }: Credentials, config: AgentConfig): Promise<Finding[]> {
  return [
    ...(isProvisioned(config) ? await checkRenewal(config) : []),
    ...checkExpiry(tls, await renewalHint(config), Date.now()),
    ...(isUnfinished ? [warning("credentials", "secure", securingUnfinished, secureHint)] : []),
  ];
}

/** Returns the value that a pg_replica setting would have at the next start. */
type NextSetting = (name: string) => string;

function checkIdentity({ nodeId }: AgentConfig, setting: NextSetting): Finding[] {
  const findings: Finding[] = [];
  if (!["", nodeId].includes(setting("node_id"))) {
    const problem = `pg_replica.node_id was changed, but the state directory belongs to node "${nodeId}"`;
    findings.push(restartBlocker("restart", "pg_replica.node_id", problem, `Set pg_replica.node_id = '${nodeId}'.`));
  }
  try {
    parseConninfo(setting("advertise_dsn"));
  } catch {
    // The parser's message may quote part of a password.
    const problem = "pg_replica.advertise_dsn is not a valid connection string";
    findings.push(
      restartBlocker(
        "restart",
        "pg_replica.advertise_dsn",
        problem,
        'Correct it; "pg_replica config check" on the node shows the error.',
      ),
    );
  }
  return findings;
}

/** Loads the secrets and certificates exactly as the next agent would. */
async function checkCredentials(config: AgentConfig, setting: NextSetting): Promise<Finding[]> {
  const next: AgentConfig = {
    ...config,
    secretFile: setting("secret_file"),
    tlsCertFile: setting("tls_cert_file"),
    tlsKeyFile: setting("tls_key_file"),
    tlsCaFile: setting("tls_ca_file"),
    httpTokenFile: setting("http_token_file"),
    httpConfigTokenFile: setting("http_config_token_file"),
    httpTlsCertFile: setting("http_tls_cert_file"),
    httpTlsKeyFile: setting("http_tls_key_file"),
    httpTlsCaFile: setting("http_tls_ca_file"),
  };
  const failed = (report: typeof warning) => (error: unknown) => {
    const problem = describeError(error);
    return [
      report(
        "credentials",
        /pg_replica\.\w+_file/.exec(problem)?.[0] ?? "credentials",
        problem,
        hintOf(error) || "Replace the file.",
      ),
    ];
  };
  return [
    ...(await loadCredentials(next).then((loaded) => checkLoaded(loaded, next), failed(restartBlocker))),
    ...(isProvisioned(next) ? await checkJoinSecret().catch(failed(warning)) : []),
    ...(await loadHttpTls(next).then(() => [], failed(restartBlocker))),
    // The agent starts without a usable token, but rejects changes over HTTP.
    ...(await loadHttpToken(next).then(() => [], failed(warning))),
    ...(await loadHttpConfigToken(next).then(() => [], failed(warning))),
  ];
}

/** The peer's agent reports a running server, so a port that does not answer is a failure too. */
async function checkLogins({ id, name, dsn }: Member): Promise<Finding[]> {
  return (await checkPeerLogin(dsn)).map(({ login, kind, cause, fix }) => {
    if (login === "rewind" && kind === "unreachable") return skipped("login", `rewind login to ${name}: ${cause}`, fix);
    const problem = `${login} login to ${name} failed: ${cause}`;
    const shown = { check: "login", level: "error", subject: name, problem, fix } as const;
    return login === "replication"
      ? findingOf({ cannotReplicateFrom: [id] }, shown)
      : { ...shown, blocks: ["rejoin"], peer: id };
  });
}

// Readiness findings for a node certificate, or a CA in its chain, that expires soon.

const endOf = ({ validTo }: X509Certificate) => Date.parse(validTo);

/** Returns the fix for this node's certificate, before and after its expiry. */
async function renewalHint(config: AgentConfig): Promise<(hasExpired: boolean) => string> {
  const { nodeId } = config;
  if (!isProvisioned(config)) return () => "Replace the certificate and its key, then reload.";
  if ((await readClusterFacts().catch(() => null))?.issuesCertificates === false)
    return () =>
      `Issue a new one, and run "pg_replica setup --tls-cert-file CERTIFICATE --tls-key-file KEY" on ${nodeId}.`;
  // A witness asks a data node to sign, which no longer accepts its connection.
  return (hasExpired) =>
    hasExpired && !modeOf(config).hasData
      ? `Run "pg_replica token create" on another node, and "pg_replica setup --join TOKEN" on ${nodeId}.`
      : `Run "pg_replica certificate renew" on ${nodeId}.`;
}

export function checkExpiry(tls: TlsFiles | null, renew: (hasExpired: boolean) => string, nowMs: number): Finding[] {
  if (tls === null) return [];
  const check = (setting: string, what: string, endMs: number, fix: string) => {
    const expiry = describeExpiry(endMs, nowMs);
    const report = endMs <= nowMs ? restartBlocker : warning;
    return expiry === null ? [] : [report("credentials", setting, `the ${what} certificate ${expiry}`, fix)];
  };
  const endMs = certificateEndMs(tls.cert);
  const replaceCa = "Replace the CA as described in docs/operating/credentials.md.";
  return [
    ...check("pg_replica.tls_cert_file", "peer", endMs, renew(endMs <= nowMs)),
    ...check("pg_replica.tls_ca_file", "CA", Math.min(...issuersOf(tls).map(endOf)), replaceCa),
  ];
}

/** Leaves out CAs that are trusted but not in this node's chain, such as the old one during a rotation. */
function issuersOf({ cert, ca }: TlsFiles): X509Certificate[] {
  const [own, ...others] = parseCertificates(cert + ca);
  const latestFirst = others.sort((a, b) => endOf(b) - endOf(a));
  const chain = new Set(own === undefined ? [] : [own]);
  for (const certificate of chain)
    chain.add(latestFirst.find((issuer) => certificate.checkIssued(issuer)) ?? certificate);
  return [...chain].slice(1);
}

// Compares the local server's workers, slots and WAL senders with what the cluster needs of them.

function createResourceProbe(
  config: () => AgentConfig,
  server: Pick<LocalServer, "inspect">,
  state: () => ControlState | null,
): () => Promise<readonly Finding[]> {
  let findings: readonly Finding[] = [];
  return async () => {
    const cluster = state();
    // While a catalog is locked, the last result stands.
    const use = await readResourceUse((text, values) => server.inspect(text, values)).catch(() => undefined);
    if (cluster === null || use === undefined) return findings;
    const { nodeId, tags } = config();
    const otherNodes = cluster.members.filter(({ kind, name }) => kind === "data" && name !== nodeId).length;
    const carriedSlots = cluster.slots?.slots.map(({ name }) => name) ?? [];
    const isSpare = tags.nofailover || cluster.members.some((member) => member.name === nodeId && member.tags.delayed);
    findings = use.inRecovery && isSpare ? [] : checkResources(use, { otherNodes, carriedSlots });
    return findings;
  };
}
