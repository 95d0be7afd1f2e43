/** Scenarios that bring the release's volumes or its backups to another namespace, while the original keeps running. */
import assert from "node:assert/strict";
import { withClient } from "../../src/cli/demo/cluster-writer.js";
import { waitFor } from "../../test/harness/wait.js";
import { checkAddresses } from "./addresses.js";
import { fullName, podName, Release, releaseName, timeoutMs } from "./release.js";

const pods = [0, 1, 2].map(podName);
const ofRelease = `-lapp.kubernetes.io/instance=${releaseName}`;
/** The one Kubernetes node may have no unreserved CPU for a second release. */
const secondRelease = {
  "backup.existingClaim": "backups",
  "resources.requests.cpu": "10m",
  "pooler.resources.requests.cpu": "10m",
  "pooler.replicaCount": "1",
};

const firstBackup = async (release: Release) => /\d{8}-\d{6}F/.exec(await release.command("backup", "list"))?.[0];

export async function setUpBackups(release: Release): Promise<void> {
  if (await release.kubernetes.kubectl("get", "pvc", "backups", "--ignore-not-found")) return;
  const spec = { accessModes: ["ReadWriteMany"], resources: { requests: { storage: "1Gi" } } };
  await release.kubernetes.create("persistentvolumeclaims", { metadata: { name: "backups" }, spec });
  await release.apply({ "backup.existingClaim": "backups" });
  await waitFor("the first backup", async () => (await firstBackup(release)) !== undefined, timeoutMs, 5000);
}

async function withCopyOfRepository(original: Release, namespace: string, use: (copy: Release) => Promise<void>) {
  await setUpBackups(original);
  await original.waitForHealthy();
  const copy = new Release(await original.kubernetes.createNamespace(namespace));
  await original.kubernetes.copyClaim("backups", copy.kubernetes);
  await use(copy);
  await copy.kubernetes.helm("uninstall", releaseName);
}

/** As Velero does, this changes the objects' namespace and none of their contents. */
async function copyManifests(original: Release, copy: Release): Promise<void> {
  const kinds = "serviceaccounts,secrets,configmaps,services,statefulsets,deployments";
  const { items } = JSON.parse(await original.kubernetes.kubectl("get", kinds, ofRelease, "-ojson"));
  for (const item of items) {
    const { name, labels, annotations } = item.metadata;
    item.metadata = { name, labels, annotations };
    if (item.kind === "Service" && item.spec.clusterIP !== "None")
      Object.assign(item.spec, { clusterIP: "", clusterIPs: [] });
    for (const container of item.spec?.template?.spec.containers ?? []) container.resources.requests.cpu = "10m";
  }
  await copy.kubernetes.createAll(items);
}

export function copyNamespace(original: Release): Promise<void> {
  return withCopyOfRepository(original, "staging", async (copy) => {
    const { kubernetes } = copy;
    for (const name of pods)
      await original.kubernetes.copyClaim(`data-${name}`, kubernetes, original.containerId(name));
    await copyManifests(original, copy);
    for (const name of pods) await copy.waitForLog(name, /contacts nobody/);
    await copy.waitForLog(`deployment/${fullName}-pooler`, /waiting for the cluster/);
    const listFiles = "find /var/lib/pgbackrest/repository -type f -printf '%p %T@\\n' | sort";
    const repository = () => kubernetes.kubectl("exec", podName(0), "--", "sh", "-c", listFiles);
    const before = await repository();

    const values = { ...secondRelease, "persistence.copiedTo": "staging" };
    await assert.rejects(copy.declare(values), /is a copy, which leads applications to/);
    await kubernetes.kubectl("delete", "all,configmap,secret,serviceaccount,role,rolebinding,pdb", ofRelease);
    await copy.apply(values);
    await copy.waitForHealthy();
    await checkAddresses(copy);
    assert.notEqual(copy.service.password, original.service.password);
    await withClient(copy.service, (client) => client.query("CREATE TABLE from_staging AS TABLE pgbench_branches"));
    await copy.query(copy.primary, "SELECT pg_switch_wal()");
    const isRefused = async () => /--stanza/.test(await kubernetes.kubectl("logs", podName(0), "-c", "backup-setup"));
    await waitFor("the refusal of the original's repository", isRefused, timeoutMs, 3000);
    assert.equal(await repository(), before);

    await original.waitForHealthy();
    assert.deepEqual(await original.query(original.primary, "SELECT FROM pg_class WHERE relname = 'from_staging'"), []);
    for (const name of pods)
      assert.doesNotMatch(await original.kubernetes.kubectl("logs", name), /staging|connected from both/);
  });
}

export function rebuildFromRepository(original: Release): Promise<void> {
  return withCopyOfRepository(original, "rebuilt", async (rebuilt) => {
    await rebuilt.declare(secondRelease);
    await rebuilt.waitForLog(podName(0), /not creating an empty database/);
    await rebuilt.declare({ "backup.restore": "true", "backup.restoreTo": (await firstBackup(original)) ?? "" });
    const answer = /backup\.replaceOriginal=(\S+)/;
    await rebuilt.waitForLog(podName(0), answer);
    const [, cluster = ""] = answer.exec(await rebuilt.kubernetes.kubectl("logs", podName(0))) ?? [];
    await rebuilt.apply({ "backup.replaceOriginal": cluster });
    await rebuilt.waitForHealthy();
    assert.equal((await rebuilt.query(rebuilt.primary, "TABLE pgbench_branches")).length, 2);

    await rebuilt.kubernetes.kubectl("scale", "statefulset", fullName, "--replicas=0");
    await rebuilt.kubernetes.kubectl("delete", "pvc", ofRelease);
    await rebuilt.kubernetes.kubectl("scale", "statefulset", fullName, "--replicas=3");
    await rebuilt.waitForLog(podName(0), /a cluster was already restored to/);
  });
}
