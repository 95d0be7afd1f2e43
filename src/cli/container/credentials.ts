/** Gets a container the cluster's credentials, and gets them again if it has lost them or missed their rotation. */
import { existsSync } from "node:fs";
import { credentialFiles, credentialsDirectory } from "../../agent/adapters/provisioning/files.js";
import { installJoinSecret } from "../../agent/adapters/provisioning/join-secret.js";
import { joinTokenId } from "../../control/membership/join-tokens.js";
import { readFileIfThere, replaceFileDurably } from "../../storage/durable-file.js";
import { sha256, type TokenContents } from "../../transport/join-token.js";
import { describeError } from "../errors.js";
import type { Terminal } from "../output/terminal.js";
import { needsNewCredentials } from "../setup/catch-up.js";
import { redeemToken } from "../setup/credentials.js";
import type { Plan } from "../setup/layout.js";
import type { Container } from "./environment.js";
import { findCluster } from "./find-cluster.js";
import { withAcceptedVersion } from "./versions.js";

export const noCertificates = { ca: null, caKey: null, cert: null, key: null };

/** Has the ID of the PG_REPLICA_JOIN_TOKEN that this node has used, because the variable may stay. */
const usedTokenFile = `${credentialsDirectory}/join.token`;
const idOf = (token: TokenContents) => joinTokenId(sha256(token.secret));

/** @returns the plan, with the cluster's version of PostgreSQL */
export async function enroll({ plan, joinSecret, joinToken }: Container, token: TokenContents): Promise<Plan> {
  const isGiven = token === joinToken;
  // No member has accepted the join secret, so it may be one that a rotation has revoked. A witness admits nobody.
  const secret = plan.role === "witness" ? null : joinSecret;
  if (isGiven) await installJoinSecret(secret, "refused");
  const accepted = await withAcceptedVersion(plan, (attempt) => redeemToken(attempt, noCertificates, token));
  if (isGiven) replaceFileDurably(usedTokenFile, idOf(token));
  else await installJoinSecret(secret, "proven");
  return accepted;
}

/** For a node that has been a member. It keeps its data. */
export async function keepCredentials(container: Container, terminal: Terminal): Promise<void> {
  const { plan, joinToken, joinSecret } = container;
  if (!existsSync(credentialFiles.cluster)) {
    terminal.note("this node has no credentials; asking the other nodes for them");
    const token = await findCluster(container, true, terminal);
    if (token !== null) await enroll(container, token);
    return;
  }
  if (joinToken !== null) {
    // The others may be waiting for this node's vote.
    await catchUp(plan, joinToken, terminal).catch((error: unknown) =>
      terminal.note(`warning: could not use PG_REPLICA_JOIN_TOKEN: ${describeError(error)}`),
    );
  }
  if (plan.role !== "witness") await installJoinSecret(joinSecret, "given");
}

async function catchUp(plan: Plan, token: TokenContents, terminal: Terminal): Promise<void> {
  const member = { ...plan, isCreated: true, tokenId: readFileIfThere(usedTokenFile) ?? undefined };
  if (!(await needsNewCredentials(member, token))) return;
  await withAcceptedVersion(member, (attempt) => redeemToken(attempt, noCertificates, token));
  replaceFileDurably(usedTokenFile, idOf(token));
  terminal.note(`node "${plan.nodeId}" has received the cluster's current credentials`);
}
