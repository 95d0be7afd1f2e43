/** Scenarios that change the release's values, and roll them back. */
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { withClient } from "../../src/cli/demo/cluster-writer.js";
import { waitFor } from "../../test/harness/wait.js";
import { checkAddresses } from "./addresses.js";
import { fullName, podName, type Release, timeoutMs, waitOptions } from "./release.js";

export async function changeValues(release: Release): Promise<void> {
  const { kubernetes } = release;
  const original = await release.secret("cluster", "superuser-password");
  const stringData = { "superuser-password": original, "join-secret": await release.secret("cluster", "join-secret") };
  await kubernetes.create("secrets", { metadata: { name: "own" }, stringData });
  await release.declare({ "auth.existingClusterSecret": "own", "parameters.lock_timeout": "1h" }, ...waitOptions);
  await release.waitForHealthy();
  assert.deepEqual(await release.query(podName(0), "SHOW lock_timeout"), [{ lock_timeout: "1h" }]);

  const password = `it's "$new" \\ :role`;
  await kubernetes.kubectl(
    "patch",
    "secret",
    "own",
    "-p",
    JSON.stringify({ stringData: { "superuser-password": password } }),
  );
  const logsIn = () => withClient({ ...release.server(release.primary), password }, async () => true);
  await waitFor("the new password", logsIn, timeoutMs, 2000);

  // The wait logs in with the original password.
  await release.declare({ "auth.existingClusterSecret": "", "parameters.lock_timeout": "null" }, ...waitOptions);
  await release.waitForHealthy();
  assert.deepEqual(await release.query(podName(0), "SHOW lock_timeout"), [{ lock_timeout: "0" }]);
  // Every pod has another IP address by now.
  await checkAddresses(release);
}

/** An upgrade keeps the URIs that applications use, and strands no pod. A rotated CA reaches the applications. */
export async function keepApplicationsWorking(release: Release): Promise<void> {
  const { kubernetes } = release;
  await assert.rejects(release.declare({ podAntiAffinity: "required" }), /both run on node.*podAntiAffinity=preferred/);
  await assert.rejects(release.declare({ "proxyService.enabled": "false" }), /needs proxyService.enabled/);

  const name = `${fullName}-uris`;
  const { metadata, ...secret } = JSON.parse(await kubernetes.kubectl("get", "secret", name, "-ojson"));
  const unverified = (await release.secret("uris", "primary")).replace(/\?.*/, "?sslmode=require");
  const { labels, annotations } = metadata;
  await kubernetes.kubectl("delete", "secret", name);
  await kubernetes.create("secrets", {
    ...secret,
    metadata: { name, labels, annotations },
    stringData: { primary: unverified },
  });
  await release.apply();
  assert.equal(await release.secret("uris", "primary"), unverified);
  await kubernetes.kubectl("delete", "secret", name);
  await release.apply();

  await release.command("rotate", "ca", "--confirm", "--yes");
  await checkAddresses(release);
}

export async function updateWithPodDown(release: Release): Promise<void> {
  const revision = await release.revision();
  await release.declare({ idlePods: "{0}" });
  await release.kubernetes.kubectl("delete", "pod", podName(0));
  await release.waitForLog(podName(0), /idlePods/);
  const typo = { "parameters.work_memm": "8MB" };
  await assert.rejects(release.declare(typo), /would stop another pod while db-pg-replica-0 is not ready/);

  // Argo CD and "kubectl rollout restart" skip that check too, which leaves it to the stop hook.
  await release.declare({ ...typo, updateWhileDown: "true" });
  await release.waitForLog(podName(2), /before stopping: too few of the other nodes/);
  // The hook gives up after two minutes for any other reason.
  await sleep(140_000);
  const write = () => withClient(release.service, (client) => client.query("CREATE TABLE probe (); DROP TABLE probe"));
  await write();

  await release.declare({ idlePods: "null" });
  await release.waitForLog(podName(2), /unrecognized configuration parameter "work_memm"/);
  await write();
  await release.rollBack(revision);
}
