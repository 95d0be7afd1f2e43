// Prints the number of pods that this pod's StatefulSet is to have.
import { callApi, name } from "./api.mjs";

try {
  const { spec } = await callApi("apis/apps/v1", `statefulsets/${name}/scale`);
  console.log(String(spec.replicas ?? 0));
} catch (error) {
  console.error(`could not read the size of StatefulSet "${name}" from the Kubernetes API: ${error.message}`);
  process.exit(1);
}
