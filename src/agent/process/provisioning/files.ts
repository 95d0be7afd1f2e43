/** The credentials that `pg_replica setup` creates. They are outside the data directory, so no clone or backup has them. */

import * as v from "valibot";
import type { AgentConfig } from "../../../control/config/agent-config.js";
import { readText } from "../../../storage/limited-read.js";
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

export async function readClusterFacts(): Promise<ClusterFacts> {
  return v.parse(clusterFactsSchema, JSON.parse(await readText(credentialFiles.cluster)));
}

/** True if `setup` created this node. */
export function isProvisioned({ tlsCertFile }: AgentConfig): boolean {
  return tlsCertFile === credentialFiles.cert;
}
