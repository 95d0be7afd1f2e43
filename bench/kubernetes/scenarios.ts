/** What is done to the release. Each scenario begins and ends with three nodes. */
import assert from "node:assert/strict";
import { waitFor } from "../../test/harness/wait.js";
import { checkAddresses } from "./addresses.js";
import { copyNamespace, rebuildFromRepository, setUpBackups } from "./copies.js";
import { fullName, podName, type Release, releaseName, timeoutMs } from "./release.js";
import { checkSidecars } from "./sidecar.js";
import { changeValues, keepApplicationsWorking, updateWithPodDown } from "./updates.js";

export interface Scenario {
  /** If true, no client may see an error. */
  readonly isPlanned: boolean;
  /** @param recovered waits until a later promotion than at the start accepts writes through the Service */
  run(release: Release, recovered: () => Promise<void>): Promise<void>;
}

async function makePrimary(release: Release, name: string, size = 3): Promise<void> {
  // It is refused while the DNS cache has the former address of a pod that was just replaced.
  const switchOver = async (): Promise<boolean> => {
    if (release.primary !== name)
      await release.command("switchover", "--candidate", name, "--yes").finally(() => release.waitForHealthy(size));
    return release.primary === name;
  };
  await waitFor(`a switchover to ${name}`, switchOver, timeoutMs, 2000);
}

async function killPod(release: Release, name: string): Promise<void> {
  await release.kill(name);
  await release.kubernetes.kubectl("delete", "pod", name, "--force", "--grace-period=0");
}

export const scenarios: Readonly<Record<string, Scenario>> = {
  addresses: { isPlanned: true, run: checkAddresses },
  eviction: {
    isPlanned: true,
    async run({ kubernetes, primary: name }, recovered) {
      await kubernetes.create(`pods/${name}/eviction`, {
        apiVersion: "policy/v1",
        kind: "Eviction",
        metadata: { name },
      });
      await recovered();
    },
  },
  "rolling-update": {
    isPlanned: true,
    async run(release) {
      // A standby must get this value before its primary does.
      await release.apply({ "parameters.max_connections": "150" });
      await release.waitForHealthy();
      for (const name of [0, 1, 2].map(podName))
        assert.deepEqual(await release.query(name, "SHOW max_connections"), [{ max_connections: "150" }]);
    },
  },
  scaling: {
    isPlanned: true,
    async run(release) {
      await release.apply({ replicaCount: "5" });
      await release.waitForHealthy(5);
      await makePrimary(release, podName(4), 5);
      await release.apply({ replicaCount: "3" });
    },
  },
  "killed-pod": {
    isPlanned: false,
    async run(release, recovered) {
      await killPod(release, release.primary);
      await recovered();
    },
  },
  sidecar: {
    isPlanned: false,
    run: (release, recovered) => checkSidecars(release, () => killPod(release, release.primary).then(recovered)),
  },
  "deleted-volume": {
    isPlanned: false,
    async run(release) {
      // This is the pod that created the cluster.
      const name = podName(0);
      await makePrimary(release, name);
      const volume = () => release.kubernetes.kubectl("get", "pvc", `data-${name}`, "-ojsonpath={.spec.volumeName}");
      const before = await volume();
      await release.kubernetes.kubectl("delete", "pvc", `data-${name}`, "--wait=false");
      await killPod(release, name);
      await release.waitForHealthy();
      assert.notEqual(await volume(), before);
    },
  },
  "no-api-server": {
    isPlanned: false,
    run: (release, recovered) =>
      release.kubernetes.withoutApiServer(() => release.kill(release.primary).then(recovered)),
  },
  // After "scaling", the two pods find the volumes of removed nodes.
  "kubectl-scale": {
    isPlanned: true,
    async run(release) {
      for (const size of [5, 3]) {
        await release.kubernetes.kubectl("scale", "statefulset", fullName, `--replicas=${size}`);
        await release.waitForHealthy(size);
      }
    },
  },
  "kept-uris": { isPlanned: true, run: keepApplicationsWorking },
  // Another Secret replaces the poolers too, whose clients must reconnect.
  "changed-values": { isPlanned: false, run: changeValues },
  "pod-down": { isPlanned: false, run: updateWithPodDown },
  backup: { isPlanned: true, run: setUpBackups },
  "copied-namespace": { isPlanned: false, run: copyNamespace },
  "lost-volumes": { isPlanned: true, run: rebuildFromRepository },
  reinstall: {
    isPlanned: false,
    async run(release) {
      await release.kubernetes.helm("uninstall", releaseName);
      await waitFor("the pods to stop", async () => (await release.readPods()).length === 0, timeoutMs, 2000);
      await assert.rejects(release.apply({ fullnameOverride: "other" }), /would create a second cluster/);
      await release.kubernetes.kubectl("delete", "pvc", `data-${podName(0)}`);
      await release.apply({ fullnameOverride: "" });
    },
  },
  "lost-majority": {
    isPlanned: false,
    async run(release) {
      const { kubernetes } = release;
      const [survivor, lost] = [podName(0), [1, 2].map(podName)];
      await makePrimary(release, survivor);
      await release.apply({ idlePods: "{0}" });
      await kubernetes.kubectl("delete", "pvc", ...lost.map((name) => `data-${name}`), "--wait=false");
      await Promise.all([survivor, ...lost].map((name) => killPod(release, name)));
      await release.waitForLog(survivor, /idlePods/);
      for (const name of lost) {
        await release.waitForLog(name, /waiting for a cluster/);
        const connect = ["timeout", "2", "bash", "-c", `</dev/tcp/${name}.${fullName}-nodes/7400`];
        const answers = () => kubernetes.kubectl("exec", survivor, "--", ...connect).then(() => true);
        await waitFor(`${name} to answer`, answers, timeoutMs, 2000);
      }
      await kubernetes.kubectl("exec", survivor, "--", "pg_replica-entrypoint", "pg_replica", "force-quorum", "--yes");
      await release.apply({ idlePods: "null" });
    },
  },
};
