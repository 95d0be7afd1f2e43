/**
 * The secret with which containers admit one another. Every container has had it, so like a join token it ends when the
 * cluster secret or the CA is replaced. Only a new value is accepted after that.
 */
import * as v from "valibot";
import { type Finding, warning } from "../../../control/values/findings.js";
import { healthyPrimary } from "../../../control/view/progress.js";
import { isMissing, removeFileDurably, replaceFileDurably } from "../../../storage/durable-file.js";
import { readText } from "../../../storage/limited-read.js";
import {
  asksForCa,
  type Invitation,
  knowsJoinSecret,
  type SignedCa,
  signCa,
  signInvitation,
} from "../../../transport/invitation.js";
import { generateTokenSecret, predatesCredentials } from "../../../transport/join-token.js";
import type { AgentHandle } from "../../environment.js";
import { CommandError } from "../../errors.js";
import { readIssuer } from "./enroll.js";
import { credentialFiles, credentialsDirectory } from "./files.js";

const file = `${credentialsDirectory}/join.secret`;
/** The entry point's link to PG_REPLICA_JOIN_SECRET_FILE, which Kubernetes updates without restarting the container. */
const sourceFile = `${credentialsDirectory}/join.source`;
export const minJoinSecretBytes = 16;
const tokenLifetimeSeconds = 120;
const renewalHint = "Restart the containers one at a time with a new PG_REPLICA_JOIN_SECRET.";

/** `seal` has a fingerprint of the credentials that the node had when it was first given this secret. */
const recordSchema = v.pipe(v.string(), v.parseJson(), v.object({ secret: v.string(), seal: v.string() }));

async function readRecord() {
  const text = await readText(file).catch((error: unknown) => (isMissing(error) ? "" : Promise.reject(error)));
  const { success, output } = v.safeParse(recordSchema, text);
  return success ? output : null;
}

/** A changed file has the effect of a restart with it. The server's user may be unable to read the file. */
async function currentRecord() {
  const record = await readRecord();
  const given = (await readText(sourceFile).catch(() => "")).trim();
  if (record === null || given === record.secret || Buffer.byteLength(given) < minJoinSecretBytes) return record;
  await installJoinSecret(given, "given");
  return readRecord();
}

/**
 * @param standing "proven" if this secret has just obtained the credentials, or they have just been generated; "refused" if
 * it could not obtain them; "given" if the node already had them
 */
export async function installJoinSecret(
  secret: string | null,
  standing: "proven" | "refused" | "given",
): Promise<void> {
  if (secret === null) return removeFileDurably(file);
  if (standing === "given" && (await readRecord())?.secret === secret) return;
  const issuer = standing === "refused" ? { secrets: [Buffer.from(secret)], caHash: "" } : await readIssuer();
  replaceFileDurably(file, `${JSON.stringify({ secret, seal: generateTokenSecret(issuer) })}\n`);
}

/** The caller is unauthenticated. It learns nothing about the cluster, and causes no work, unless it knows the secret. */
export async function invite(
  agent: Pick<AgentHandle, "view" | "command">,
  args: Readonly<Record<string, unknown>>,
  session: Buffer,
): Promise<Invitation | SignedCa> {
  const record = await currentRecord();
  if (record === null || !knowsJoinSecret(args, record.secret, session)) {
    const hint = "Give all containers the same PG_REPLICA_JOIN_SECRET.";
    throw new CommandError("join-token-unknown", "the join secret is not known to this node", hint);
  }
  // The CA is public, so a revoked secret may still vouch for it.
  if (asksForCa(args)) return signCa(await readText(credentialFiles.ca), record.secret, session);
  const requireValid = async () => {
    if (!predatesCredentials(record.seal, await readIssuer())) return;
    throw new CommandError("join-token-revoked", revoked, renewalHint);
  };
  await requireValid();
  // There would be nothing to clone, and each attempt would leave a token in the log.
  if (healthyPrimary(agent.view()) === undefined) throw new CommandError("no-primary", "the cluster has no primary");
  const token = await agent.command({ kind: "agent" }, "createToken", { uses: 1, ttl: tokenLifetimeSeconds });
  // The token is valid for the credentials of this moment.
  await requireValid();
  return signInvitation(String(token), record.secret, session);
}

const revoked = "the join secret was revoked by a change of the cluster's secret or CA";

export async function checkJoinSecret(): Promise<Finding[]> {
  const record = await currentRecord();
  if (record === null || !predatesCredentials(record.seal, await readIssuer())) return [];
  const problem = `${revoked}, so this node does not admit a container that has lost its volume`;
  return [warning("credentials", "PG_REPLICA_JOIN_SECRET", problem, renewalHint)];
}
