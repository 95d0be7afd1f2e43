// Prints the number of pods that this pod's StatefulSet is to have.
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { get } from "node:https";
import { json } from "node:stream/consumers";

const read = (file) => readFileSync(`/var/run/secrets/kubernetes.io/serviceaccount/${file}`, "utf8");
const name = process.env.PG_REPLICA_NODE_ID.replace(/-\d+$/, "");

try {
  const request = get({
    host: process.env.KUBERNETES_SERVICE_HOST,
    port: process.env.KUBERNETES_SERVICE_PORT,
    path: `/apis/apps/v1/namespaces/${read("namespace")}/statefulsets/${name}/scale`,
    headers: { authorization: `Bearer ${read("token")}` },
    ca: read("ca.crt"),
    signal: AbortSignal.timeout(10_000),
  });
  const [response] = await once(request, "response");
  const { spec, message } = await json(response);
  if (response.statusCode !== 200) throw new Error(message);
  console.log(String(spec.replicas ?? 0));
} catch (error) {
  console.error(`could not read the size of StatefulSet "${name}" from the Kubernetes API: ${error.message}`);
  process.exit(1);
}
