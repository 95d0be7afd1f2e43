/** The credentials that `pg_replica setup` creates. They are outside the data directory, so no clone or backup has them. */

import { existsSync } from "node:fs";
import * as v from "valibot";
import type { AgentConfig } from "../../../control/config/agent-config.js";
import { absentIsNull } from "../../../storage/disk.js";
import { readText, readTextSync } from "../../../storage/limited-read.js";
import { type ClusterFacts, clusterFactsSchema } from "../../requests/provisioning-messages.js";

/** Fixed, because each node's advertised connection string names these files for all of the others. */
export const credentialsDirectory = "/var/lib/pg_replica";

export const credentialFiles = {
  ca: `${credentialsDirectory}/ca.crt`,
  /** On every data node, so that the loss of one node does not stop renewals or joins. */
  caKey: `${credentialsDirectory}/ca.key`,
  cert: `${credentialsDirectory}/node.crt`,
  key: `${credentialsDirectory}/node.key`,
  secret: `${credentialsDirectory}/cluster.secret`,
  /** On data nodes only. */
  passwords: `${credentialsDirectory}/pgpass`,
  cluster: `${credentialsDirectory}/cluster.json`,
} as const;

/** These exist only during a rotation, or after one that was not finished. */
export const rotationFiles = {
  /** `StagedCredentials` */
  staged: `${credentialsDirectory}/rotation.json`,
  /** `PeerCredentials.peerKeys`, one in each line. */
  peerKeys: `${credentialsDirectory}/peer-keys`,
  /** For an operator who issues certificates to clients. */
  ca: `${credentialsDirectory}/next-ca.crt`,
  caKey: `${credentialsDirectory}/next-ca.key`,
} as const;

/** Exists from the first step of `pg_replica secure` on this node to its last. */
export const securingFile = `${credentialsDirectory}/securing.json`;

const securingSchema = v.object({
  clusterId: v.string(),
  node: v.string(),
  /** False in a standby cluster, which keeps the role that it has. */
  isOwnRole: v.boolean(),
  /** From the new CA. It replaces the operator's certificate once all nodes trust that CA. */
  certificate: v.optional(v.string()),
  /** `PeerCredentials.optional` */
  optional: v.optional(v.object({ what: v.picklist(["tls", "secret"]), isUsed: v.boolean() })),
});
export type Securing = v.InferOutput<typeof securingSchema>;

export async function readSecuring(): Promise<Securing | null> {
  const text = await absentIsNull(readText(securingFile));
  return text === null ? null : v.parse(securingSchema, JSON.parse(text));
}

export const securingUnfinished = '"pg_replica secure" has not finished on this node';
export const secureHint = 'Run "pg_replica secure".';

/** Names the node that `secure` has given these files to. */
export const manualNodeFile = `${credentialsDirectory}/node.json`;

/** A witness has its state directory as `pgdata`. */
const manualNodeSchema = v.object({ nodeId: v.string(), host: v.string(), pgdata: v.string(), isWitness: v.boolean() });
export type ManualNode = v.InferOutput<typeof manualNodeSchema>;

export function readManualNode(): ManualNode | null {
  return existsSync(manualNodeFile) ? v.parse(manualNodeSchema, JSON.parse(readTextSync(manualNodeFile))) : null;
}

export const credentialPaths = {
  secretFile: credentialFiles.secret,
  tlsCertFile: credentialFiles.cert,
  tlsKeyFile: credentialFiles.key,
  tlsCaFile: credentialFiles.ca,
};

export async function readClusterFacts(): Promise<ClusterFacts> {
  return v.parse(clusterFactsSchema, JSON.parse(await readText(credentialFiles.cluster)));
}

/** True if this node uses these files, as it does after `setup` or `secure`. */
export function isProvisioned({ tlsCertFile }: AgentConfig): boolean {
  return tlsCertFile === credentialFiles.cert;
}
