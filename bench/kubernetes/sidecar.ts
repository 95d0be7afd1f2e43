/** Deploys the application of the manual with its sidecar, and has every replica write before and after a failover. */
import assert from "node:assert/strict";
import { imageName } from "../../test/containers/image.js";
import { readSidecarExample } from "../../test/containers/sidecar.js";
import { waitFor } from "../../test/harness/wait.js";
import { type Release, timeoutMs } from "./release.js";

const replicas = 8;

export async function checkSidecars(release: Release, failOver: () => Promise<void>): Promise<void> {
  const { kubernetes } = release;
  const { tokenCommand, deployment, proxy, application } = readSidecarExample(imageName);
  const { name } = deployment.metadata;
  // The image's psql stands in for the application. Kubernetes would pull an image whose tag is "latest".
  Object.assign(proxy, { imagePullPolicy: "Never" });
  Object.assign(application, { image: imageName, imagePullPolicy: "Never", args: ["sleep", "infinity"] });
  application.securityContext.runAsUser = 999;
  await kubernetes.shell(tokenCommand);
  await kubernetes.createAll([deployment]);
  await kubernetes.kubectl("scale", "deployment", name, `--replicas=${replicas}`);
  await kubernetes.kubectl("rollout", "status", "deployment", name, `--timeout=${timeoutMs}ms`);

  const listed = await kubernetes.kubectl(
    "get",
    "pods",
    `-lapp=${name}`,
    "-ojsonpath={.items[*].status.podIP}/{.items[*].metadata.name}",
  );
  const [addresses = [], pods = []] = listed.split("/").map((words) => words.split(" "));
  assert.equal(pods.length, replicas);
  const sql = "SELECT host(inet_client_addr()) WHERE txid_current() > 0";
  const write = (pod: string) =>
    kubernetes.kubectl("exec", pod, "-c", application.name, "--", "sh", "-c", `psql -wXAt "$DATABASE_URL" -c '${sql}'`);
  assert.deepEqual(await Promise.all(pods.map(write)), addresses);
  await failOver();
  assert.deepEqual(await Promise.all(pods.map(write)), addresses);

  await release.waitForHealthy();
  const hasAll = async () => {
    const { proxies } = JSON.parse(await release.command("list", "--format=json"));
    return pods.every((pod) => JSON.stringify(proxies).includes(pod));
  };
  await waitFor("the cluster to list every sidecar", hasAll, timeoutMs, 2000);
  await kubernetes.kubectl("delete", "deployment", name, "--cascade=foreground");
}
