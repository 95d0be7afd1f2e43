/** Creates join tokens, and exchanges them for the cluster's credentials. */

import * as v from "valibot";
import type { AgentConfig } from "../../../control/config/agent-config.js";
import { isAgentAlive } from "../../../control/diagnosis/outlook.js";
import { joinTokenId, whyNotClaimable } from "../../../control/membership/join-tokens.js";
import { isFormerMember } from "../../../control/state/queries.js";
import { databaseOf, parseConninfo } from "../../../postgres/client/conninfo.js";
import { withServers } from "../../../postgres/standby-cluster/input.js";
import { serverName } from "../../../postgres/standby-cluster/remote.js";
import { readBytes, readText } from "../../../storage/limited-read.js";
import {
  formatJoinToken,
  generateTokenSecret,
  predatesCredentials,
  sha256,
  type TokenIssuer,
} from "../../../transport/join-token.js";
import { issueCertificate } from "../../../transport/pki.js";
import { parseSecretFile } from "../../../transport/secret-text.js";
import { CommandError } from "../../errors.js";
import { accepted, type CommandContext, namedMember } from "../../requests/context.js";
import {
  type Applicant,
  type Grant,
  inheritedConfigSchema,
  type Standing,
  type TokenRow,
} from "../../requests/provisioning-messages.js";
import { credentialFiles, readClusterFacts, readSecuring, secureHint, securingUnfinished } from "./files.js";
import { parametersForStandbyCluster, readInheritedConfig } from "./inherited-config.js";
import { recordFingerprint, statusUnder } from "./token-status.js";

export async function createToken(context: CommandContext, uses: number, ttl: number): Promise<string> {
  if ((await readSecuring()) !== null) throw new CommandError("not-provisioned", securingUnfinished, secureHint);
  const issuer = await readIssuer();
  const secret = generateTokenSecret(issuer);
  const expiresMs = context.clock.wallMs() + ttl * 1000;
  const hash = sha256(secret);
  const seal = recordFingerprint(hash, issuer);
  accepted(context, await context.submit({ type: "createJoinToken", hash, expiresMs, uses, seal }));
  const addresses = context
    .state()
    .members.filter(({ kind }) => kind === "data")
    .sort((a, b) => Number(context.isAlive(b.id)) - Number(context.isAlive(a.id)))
    .map(({ address }) => address);
  return formatJoinToken({ secret, caHash: issuer.caHash, addresses });
}

export async function readIssuer(): Promise<TokenIssuer> {
  const { secrets } = parseSecretFile(await readBytes(credentialFiles.secret), credentialFiles.secret);
  return { secrets, caHash: sha256(await readText(credentialFiles.ca)) };
}

export async function listTokens({ state, clock }: CommandContext): Promise<TokenRow[]> {
  const issuer = await readIssuer();
  return (state().joinTokens ?? []).map((token) => ({
    id: joinTokenId(token.hash),
    status: statusUnder(issuer, token, clock.wallMs()),
    expires: new Date(token.expiresMs).toISOString(),
    uses: token.uses,
    used_by: token.claims.map(({ node }) => node),
  }));
}

/** The caller is unauthenticated. It learns nothing about the cluster, and causes no work, unless its token is valid. */
export async function enroll(
  context: CommandContext,
  config: AgentConfig,
  applicant: Applicant,
): Promise<Grant | Standing | null> {
  // A member may have the same name, and must not count as enrolled.
  const node = applicant.follower ? `${applicant.name} (standby cluster)` : applicant.name;
  const claim = { hash: sha256(applicant.secret), machine: sha256(applicant.machine), node };
  const refused = whyNotClaimable(context.state(), claim.hash, claim.machine, context.clock.wallMs());
  if (refused !== null) throw new CommandError(refused.code, refused.message);
  if (predatesCredentials(applicant.secret, await readIssuer())) {
    throw new CommandError(
      "join-token-revoked",
      "the join token was revoked by a change of the cluster's secret or CA",
    );
  }
  const standing = standingOf(context, applicant);
  if (applicant.follower) requireFollowable(context, applicant);
  requireCompatible(context, applicant);
  await requireCertificateSource(applicant);
  if (applicant.dryRun) return standing;
  // Prepared first, so that a failure does not use up the token.
  const forMember = await prepareGrant(context, config, applicant);
  const grant = applicant.follower ? await forStandbyCluster(context, config, forMember) : forMember;
  // This node's state may be stale. The log decides between competing claims and a revocation.
  accepted(context, await context.submit({ type: "claimJoinToken", ...claim }));
  return grant;
}

/** An ID is never used again, so even a stale state cannot take a member for a removed node. */
function standingOf(context: CommandContext, { memberOf, memberId, server }: Applicant): Standing | null {
  if (memberOf === undefined || memberId === undefined) return null;
  const state = context.state();
  const isRemoved =
    memberOf === state.clusterId ? isFormerMember(state, memberId) : state.superseded.includes(memberOf);
  if (isRemoved && server !== null && server.major !== state.serverMajor)
    throw new CommandError("outdated-data", `the cluster now runs PostgreSQL ${state.serverMajor}`);
  return { isRemoved };
}

function requireFollowable({ state }: CommandContext, { follower, server }: Applicant): void {
  const { standby, clusterId, systemIdentifier } = state();
  if (standby !== undefined || follower?.clusterId === clusterId) {
    const message = `the token is from ${standby ? "a standby cluster" : "this node's own cluster"}`;
    throw new CommandError("bad-upstream", message, "Create the token on the upstream, or use it with --join.");
  }
  if ((server?.systemIdentifier ?? systemIdentifier) === systemIdentifier) return;
  const hint = 'After a major upgrade, create the standby cluster again; see "Starting over" in docs/setup/install.md.';
  throw new CommandError("wrong-system-identifier", "the node holds another database than this cluster", hint);
}

function requireCompatible(
  { state, view }: CommandContext,
  { name, host, server, memberOf, follower }: Applicant,
): void {
  const { serverMajor, systemIdentifier, clusterId, superseded } = state();
  if (memberOf !== undefined && ![clusterId, ...superseded].includes(memberOf)) {
    const hint = 'To set up the machine differently, see "Starting over" in docs/setup/install.md.';
    throw new CommandError("is-node", `the machine is already set up as node "${name}", in another cluster`, hint);
  }
  const current = view();
  const duplicate = current.members.find((member) => member.name === name && isAgentAlive(member, current));
  // At the same address it is the node itself, which needs new credentials.
  if (duplicate !== undefined && duplicate.host !== host && !follower) {
    const message = `node "${name}" is already running at ${duplicate.host}`;
    throw new CommandError("duplicate-node", message, "Choose another name with --node-id.");
  }
  if (server === null) return;
  if (server.major !== serverMajor) {
    const message = `the cluster runs PostgreSQL ${serverMajor}, but this machine has version ${server.major}`;
    throw new CommandError("wrong-major", message, `Install PostgreSQL ${serverMajor}, or select it with --bindir.`);
  }
  if (server.systemIdentifier !== null && server.systemIdentifier !== systemIdentifier) {
    const message = "the server to adopt is not a standby of this cluster's database";
    throw new CommandError("wrong-system-identifier", message, "Omit --adopt to clone the primary instead.");
  }
}

async function requireCertificateSource({ certificateRequest: request }: Applicant): Promise<void> {
  const canIssue = (await readClusterFacts()).issuesCertificates;
  if (request !== null && !canIssue) {
    const hint = "Give this node's certificate with --tls-cert-file and --tls-key-file.";
    throw new CommandError("no-ca-key", "this cluster does not issue certificates", hint);
  }
  if (request === null && canIssue) {
    const hint = "Omit --tls-cert-file and --tls-key-file.";
    throw new CommandError("bad-request", "this cluster issues its own certificates", hint);
  }
}

async function prepareGrant(context: CommandContext, config: AgentConfig, applicant: Applicant): Promise<Grant> {
  const { certificateRequest: request, server } = applicant;
  const canIssue = request !== null;
  const subject = { ...applicant, hasServer: server !== null };
  const others = context.state().members.filter(({ name }) => name !== applicant.name);
  // A node that is being replaced has two member records for a while.
  const peers = [...new Map(others.map(({ name, address }) => [name, { name, address }])).values()];
  return {
    cluster: {
      replicationUser: config.replicationUser,
      issuesCertificates: canIssue,
      peers,
      ...localLogin(config),
    },
    secret: await readText(credentialFiles.secret),
    cert: request === null ? null : await issueCertificate(credentialFiles, request, subject),
    caKey: server !== null && canIssue ? await readText(credentialFiles.caKey) : null,
    passwords: server === null ? null : await readText(credentialFiles.passwords),
    ...(applicant.memberOf !== undefined && { memberOf: applicant.memberOf }),
  };
}

/** A standby cluster shares the CA and the passwords, so that each cluster can log in to the other. */
async function forStandbyCluster(context: CommandContext, config: AgentConfig, grant: Grant): Promise<Grant> {
  const name = context.view().primary;
  if (name === null) throw new CommandError("no-primary", "the cluster has no primary", "Try again when it has one.");
  const primary = namedMember(context, name);
  const inherited =
    primary.id === context.selfId
      ? await readInheritedConfig(config.server)
      : v.parse(inheritedConfigSchema, await context.askMember(primary, "inheritedConfig", {}));
  const { members, config: shared } = context.state();
  const servers = new Set(members.flatMap(({ kind, dsn }) => (kind === "data" ? [serverName(dsn)] : [])));
  Object.assign(inherited.nodeSettings, parametersForStandbyCluster(shared?.document.postgresql?.parameters ?? {}));
  const upstream = { dsn: withServers(primary.dsn, [...servers]), inherited };
  return { ...grant, secret: "", cluster: { ...grant.cluster, peers: [], upstream } };
}

/** A cluster that began with `init` may have another superuser and database than "postgres". */
function localLogin({ advertiseDsn }: AgentConfig): Pick<Grant["cluster"], "superuser" | "database"> {
  return { superuser: parseConninfo(advertiseDsn).get("user"), database: databaseOf(advertiseDsn) };
}
