// Calls the Kubernetes API with this pod's service account.
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { request } from "node:https";
import { json } from "node:stream/consumers";

const read = (file) => readFileSync(`/var/run/secrets/kubernetes.io/serviceaccount/${file}`, "utf8");

/** The name of the StatefulSet. */
export const name = process.env.PG_REPLICA_NODE_ID.replace(/-\d+$/, "");

/** Returns an object of this pod's namespace, after merging `patch` into it if that is given. */
export async function callApi(group, resource, patch) {
  const call = request({
    method: patch ? "PATCH" : "GET",
    host: process.env.KUBERNETES_SERVICE_HOST,
    port: process.env.KUBERNETES_SERVICE_PORT,
    path: `/${group}/namespaces/${read("namespace")}/${resource}`,
    headers: { authorization: `Bearer ${read("token")}`, "content-type": "application/merge-patch+json" },
    ca: read("ca.crt"),
    signal: AbortSignal.timeout(10_000),
  });
  const [response] = await once(call.end(JSON.stringify(patch)), "response");
  const body = await json(response);
  if (response.statusCode !== 200) throw new Error(body.message);
  return body;
}
