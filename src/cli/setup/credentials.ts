/** Fills the credentials directory, by generating a new cluster's credentials or by redeeming a join token. */

import { createHmac, randomBytes } from "node:crypto";
import * as v from "valibot";
import {
  credentialFiles as files,
  readClusterFacts,
  rotationFiles,
  securingFile,
} from "../../agent/adapters/provisioning/files.js";
import { type Applicant, type Grant, grantSchema, standingSchema } from "../../agent/requests/provisioning-messages.js";
import { readControlFile } from "../../postgres/formats/control-file.js";
import { dataMajor } from "../../postgres/formats/versions.js";
import { readFileIfThere, removeFileDurably, replaceFileDurably } from "../../storage/durable-file.js";
import { type Meta, readMeta } from "../../storage/index.js";
import { readText } from "../../storage/limited-read.js";
import { requestEnrollment } from "../../transport/enrollment.js";
import { TransportError } from "../../transport/errors.js";
import { sha256, type TokenContents } from "../../transport/join-token.js";
import {
  createAuthority,
  createRequest,
  generateKey,
  issueCertificate,
  verifyCertificate,
} from "../../transport/pki.js";
import { refusalExitCode } from "../client/agent-client.js";
import { CliError, describeError, exitCodes } from "../errors.js";
import { serverMajor } from "../node/preconditions.js";
import type { OwnCertificates } from "./inputs.js";
import { type CredentialsPlan, serverUser } from "./layout.js";
import { readLocalNode } from "./local-node.js";

const randomHex = (bytes: number) => randomBytes(bytes).toString("hex");

export async function generateCredentials(plan: CredentialsPlan, own: OwnCertificates): Promise<void> {
  const caKey = own.cert === null ? (own.caKey ?? generateKey()) : null;
  store(files.caKey, caKey);
  const ca = own.ca ?? (await createAuthority(files.caKey));
  store(files.ca, ca);
  store(files.key, own.key ?? generateKey());
  const subject = { name: plan.nodeId, host: plan.address, hasServer: true };
  const cert = own.cert ?? (await issueCertificate(files, await createRequest(files.key), subject));
  // An adopted or restored database keeps its superuser password, and may already have a "replicator" that others depend on.
  const isExisting = plan.adopt || plan.restored === true;
  const replicationUser = isExisting ? `replicator_${randomHex(3)}` : "replicator";
  const roles = isExisting ? [replicationUser] : [replicationUser, serverUser];
  await install(ca, {
    cluster: { replicationUser, issuesCertificates: caKey !== null, peers: [] },
    secret: `${randomHex(32)}\n`,
    passwords: roles.map((role) => `*:*:*:${role}:${randomHex(24)}\n`).join(""),
    caKey,
    cert,
  });
}

export async function redeemToken(plan: CredentialsPlan, own: OwnCertificates, token: TokenContents): Promise<void> {
  // The key identifies this machine to the cluster, so it must be durable before the token is used.
  const key = nodeKey(own);
  if (plan.role === "follower") return redeemUpstreamToken(plan, own, token, key);
  const isOtherCa = plan.isCreated && token.caHash !== sha256(readFileIfThere(files.ca) ?? "");
  // The same CA proves nothing, because a standby cluster has that of its upstream.
  const meta = plan.isCreated ? await (isOtherCa ? ownIdentity(plan) : ownMeta(plan)) : null;
  const memberOf = meta?.clusterId || undefined;
  store(files.key, key);
  const { ca, result } = await enrollWithAnyNode(token, {
    memberOf,
    ...(await identify(plan, token, key)),
    certificateRequest: own.cert === null ? await createRequest(files.key) : null,
  });
  const grant = v.parse(grantSchema, result);
  await install(ca, { ...grant, cert: own.cert ?? grant.cert });
}

/** Takes the upstream's CA and passwords. An existing node keeps what belongs to its own cluster. */
async function redeemUpstreamToken(
  plan: CredentialsPlan,
  own: OwnCertificates,
  token: TokenContents,
  key: string,
): Promise<void> {
  store(files.key, key);
  const { ca, result } = await enrollWithAnyNode(token, {
    ...(await identify(plan, token, key)),
    certificateRequest: own.cert === null ? await createRequest(files.key) : null,
  });
  const grant = v.parse(grantSchema, result);
  await install(ca, {
    ...grant,
    cert: own.cert ?? grant.cert,
    secret: plan.isCreated ? await readText(files.secret) : `${randomHex(32)}\n`,
    cluster: plan.isCreated ? await readClusterFacts() : grant.cluster,
  });
}

/** After a rotation, only its ID shows that a token is from the node's own cluster. */
async function ownIdentity(plan: CredentialsPlan): Promise<Meta> {
  const meta = await ownMeta(plan);
  if (!meta?.clusterId) throw inOtherCluster(plan);
  return meta;
}

async function ownMeta({ role, pgdata }: CredentialsPlan): Promise<Meta | null> {
  return readMeta(role === "witness" ? pgdata : (await readLocalNode(pgdata)).stateDir);
}

/** Returns null if the node has no identity. Does not use up the token. */
export async function askIfRemoved(
  plan: CredentialsPlan,
  own: OwnCertificates,
  token: TokenContents,
): Promise<boolean | null> {
  const meta = await ownMeta(plan);
  if (meta === null || meta.raftId === 0) return null;
  const { result } = await enrollWithAnyNode(token, {
    ...(await identify(plan, token, nodeKey(own))),
    memberOf: meta.clusterId,
    memberId: meta.raftId,
    certificateRequest: own.cert === null ? "" : null,
    dryRun: true,
  });
  return v.parse(v.nullable(standingSchema), result)?.isRemoved ?? null;
}

function inOtherCluster({ nodeId }: CredentialsPlan): CliError {
  const hint = 'To set up this machine differently, see "Starting over" in docs/setup/install.md.';
  return new CliError("is-node", `this machine is already set up as node "${nodeId}", in another cluster`, hint);
}

/** Fails if the cluster would refuse this machine. Does not use up the token. */
export async function checkToken(plan: CredentialsPlan, own: OwnCertificates, token: TokenContents): Promise<void> {
  const identity = await identify(plan, token, nodeKey(own));
  await enrollWithAnyNode(token, { ...identity, certificateRequest: own.cert === null ? "" : null, dryRun: true });
}

function nodeKey(own: OwnCertificates): string {
  return own.key ?? readFileIfThere(files.key) ?? generateKey();
}

async function identify(plan: CredentialsPlan, { secret }: TokenContents, key: string) {
  // The plan does not follow a major upgrade.
  const major = plan.isCreated || plan.adopt ? dataMajor(plan.pgdata) : null;
  const member = plan.role === "follower" && plan.isCreated ? await ownIdentity(plan) : null;
  const systemIdentifier = plan.adopt
    ? readControlFile(plan.pgdata).systemIdentifier
    : (member?.systemIdentifier ?? null);
  return {
    ...(plan.role === "follower" && { follower: { clusterId: member?.clusterId ?? null } }),
    secret,
    machine: createHmac("sha256", key).update(secret).digest("hex"),
    name: plan.nodeId,
    host: plan.address,
    server: plan.role === "witness" ? null : { major: major ?? (await serverMajor(plan.bindir)), systemIdentifier },
  };
}

const newTokenHint = 'Run "pg_replica token create" on a node of the cluster.';

/** Tries every node, because one may be down, cut off from the majority, or not have applied the token yet. */
async function enrollWithAnyNode({ addresses, caHash }: TokenContents, applicant: Applicant) {
  const failures: CliError[] = [];
  for (const address of addresses) {
    try {
      const { ca, response } = await requestEnrollment(address, caHash, applicant);
      if (response.ok) return { ca, result: response.result };
      const { code, message, hint } = response;
      const advice = code.startsWith("join-token") ? newTokenHint : hint;
      failures.unshift(
        new CliError(code, `${address} refused to enroll this node: ${message}`, advice, refusalExitCode(code)),
      );
    } catch (error) {
      if (!(error instanceof TransportError)) throw error;
      const hint = "Check that the node is running and that no firewall blocks this port.";
      failures.push(
        error.code === "TRANSPORT_DENIED"
          ? new CliError("wrong-ca", error.message, newTokenHint)
          : new CliError("no-answer", error.message, hint, exitCodes.failed),
      );
    }
  }
  throw failures[0];
}

async function install(ca: string, grant: Grant): Promise<void> {
  await verifyCertificate(grant.cert ?? "", ca).catch((error: unknown) => {
    const hint =
      "Check this machine's clock. With your own CA, the chain must reach a root in --tls-ca-file and allow both server and client use.";
    throw new CliError("bad-certificate", `cannot use this node's certificate: ${describeError(error)}`, hint);
  });
  for (const file of [...Object.values(rotationFiles), securingFile]) store(file, null);
  // After an interruption, `needsNewCredentials` sees only whether the secret and the CA are old, so those come last.
  for (const name of ["caKey", "cert", "passwords", "secret"] as const) store(files[name], grant[name]);
  store(files.ca, ca);
  store(files.cluster, `${JSON.stringify(grant.cluster)}\n`);
}

function store(file: string, text: string | null): void {
  if (text === null) removeFileDurably(file);
  else replaceFileDurably(file, text);
}
