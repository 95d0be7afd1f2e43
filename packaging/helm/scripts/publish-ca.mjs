// Writes the CA certificates on standard input to the ConfigMap that applications mount.
import { text } from "node:stream/consumers";
import { callApi, name } from "./api.mjs";

try {
  await callApi("api/v1", `configmaps/${name}-ca`, { data: { "ca.crt": await text(process.stdin) } });
} catch (error) {
  console.error(`could not publish the cluster's CA in ConfigMap "${name}-ca": ${error.message}`);
  process.exit(1);
}
