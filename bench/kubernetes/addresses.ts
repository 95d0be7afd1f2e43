/** Tries the URIs in the application's Secrets, with the published CAs. */
import assert from "node:assert/strict";
import { basename } from "node:path";
import type { ConnectionOptions } from "node:tls";
import { withClient } from "../../src/cli/demo/cluster-writer.js";
import { waitFor } from "../../test/harness/wait.js";
import { fullName, type Release, timeoutMs } from "./release.js";

/** What libpq would make of a URI's parameters, in a pod that mounts the ConfigMap. */
async function tlsOf(release: Release, secret: string, key: string): Promise<ConnectionOptions> {
  const { searchParams } = new URL(await release.secret(secret, key));
  const { data } = JSON.parse(await release.kubernetes.kubectl("get", "configmap", `${fullName}-ca`, "-ojson"));
  const ca = data[basename(searchParams.get("sslrootcert") ?? "")] ?? assert.fail(`no CA is published for ${key}`);
  return searchParams.get("sslmode") === "verify-ca" ? { ca, checkServerIdentity: () => undefined } : { ca };
}

export async function checkAddresses(release: Release): Promise<void> {
  for (const [secret, key] of [
    ["uris", "primary"],
    ["uris", "pooled"],
    ["uris", "read"],
    ["app", "uri"],
  ] as const) {
    const hasRightRole = async () => {
      const config = { ...(await release.address(secret, key)), ssl: await tlsOf(release, secret, key) };
      const { rows } = await withClient(config, (client) => client.query("SELECT pg_is_in_recovery() AS standby"));
      return rows[0].standby === (key === "read");
    };
    await waitFor(`the ${key} address`, hasRightRole, timeoutMs, 1000);
  }
  // In a transaction pool, both clients would get the lock.
  const primary = await release.address("uris", "primary");
  await withClient(primary, async (holder) => {
    await holder.query("SELECT pg_advisory_lock(1)");
    const { rows } = await withClient(primary, (other) => other.query("SELECT pg_try_advisory_lock(1) AS locked"));
    assert.deepEqual(rows, [{ locked: false }]);
  });
}
