/** Recognizes a volume in another Kubernetes cluster, where its pod has the same host name as the original. */

import { createHash } from "node:crypto";
import { join } from "node:path";
import * as v from "valibot";
import { readFileIfThere, replaceFileDurably } from "../../storage/durable-file.js";
import { errorCode } from "../../storage/errors.js";
import type { Environment } from "./environment.js";
import type { VolumeVerdict } from "./volume-origin.js";

/**
 * A copy in another cluster differs in both fields. One that is unchanged proves the same cluster, because a rotation of
 * the cluster's CA keeps the service account, and installing the release again keeps the CA.
 */
export interface KubernetesIdentity {
  /** Derived from the CA. The operator's answer names it, so an answer that was copied with the volume does not count. */
  readonly name: string;
  /** The UID of the pod's service account. */
  readonly account: string | null;
}

const recordSchema = v.pipe(v.string(), v.parseJson(), v.object({ name: v.string(), account: v.nullable(v.string()) }));
const claimsSchema = v.pipe(
  v.string(),
  v.parseJson(),
  v.object({ "kubernetes.io": v.object({ serviceaccount: v.object({ uid: v.string() }) }) }),
);
const recordFile = (pgdata: string) => `${pgdata}.kubernetes`;

/** With `runAsUser: 0`, only root may read the token, and the entry point has become postgres by now. */
function readIfPermitted(path: string): string | null {
  try {
    return readFileIfThere(path);
  } catch (error) {
    if (errorCode(error) === "EACCES") return null;
    throw error;
  }
}

/** Reads the files that Kubernetes gives each pod, and contacts nobody. Returns null if there are none. */
export function readIdentity(directory = "/var/run/secrets/kubernetes.io/serviceaccount"): KubernetesIdentity | null {
  const authority = readIfPermitted(join(directory, "ca.crt"));
  if (authority === null) return null;
  const payload = readIfPermitted(join(directory, "token"))?.split(".")[1] ?? "";
  const claims = v.safeParse(claimsSchema, Buffer.from(payload, "base64url").toString());
  return {
    name: `kubernetes-${createHash("sha256").update(authority).digest("hex").slice(0, 12)}`,
    account: claims.success ? claims.output["kubernetes.io"].serviceaccount.uid : null,
  };
}

/** True if the volume was last used in another cluster. A volume without a record is at home. */
export function isFromOtherCluster(pgdata: string, { name, account }: KubernetesIdentity): boolean {
  const last = v.safeParse(recordSchema, readFileIfThere(recordFile(pgdata)));
  return last.success && last.output.name !== name && (account === null || last.output.account !== account);
}

/** Call this once the volume is known to belong here. */
export function recordIdentity(pgdata: string, identity = readIdentity()): void {
  const text = `${JSON.stringify(identity)}\n`;
  if (identity === null || text === readFileIfThere(recordFile(pgdata))) return;
  try {
    replaceFileDurably(recordFile(pgdata), text);
  } catch (error) {
    // A full volume must not keep a node from voting. With another cluster's record, each start would make a new copy.
    if (isFromOtherCluster(pgdata, identity)) throw error;
  }
}

/** For a volume from another cluster. */
export function judgeArrival({ name }: KubernetesIdentity, environment: Environment): VolumeVerdict {
  const [isMoved, isCopied] = [environment.PG_REPLICA_MOVED_TO === name, environment.PG_REPLICA_COPIED_TO === name];
  if (isMoved === isCopied) return "unknown";
  return isMoved ? "moved" : "copied";
}

export function describeArrival(nodeId: string, { name }: KubernetesIdentity): string {
  return [
    `warning: this volume belongs to node "${nodeId}" in another Kubernetes cluster; it contacts nobody until it is told whether it is a copy`,
    `hint: To make the copies a cluster of their own, set the chart's persistence.copiedTo=${name}. If the original is gone, set persistence.movedTo=${name} instead. Without the chart, set PG_REPLICA_COPIED_TO or PG_REPLICA_MOVED_TO to that value.`,
  ].join("\n");
}
