// A survivor of force-quorum cannot know which pooler keys the lost majority had revoked.

import "../../support/features.js";
import assert from "node:assert/strict";
import { findAgent } from "../../../src/cli/client/agent-client.js";
import { poolerKeyDigest } from "../../../src/features/proxy/http/routes.js";
import { poolerKeyId, poolerRoleName } from "../../../src/features/proxy/state/keys.js";
import { scramVerifier } from "../../../src/postgres/client/scram.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask } from "../../support/checks.js";
import { command, pgReplica } from "../../support/commands.js";

const { scenario } = useCluster({ failoverTimeoutMs: 5000 });

scenario("--revoke-pooler-keys revokes a key whose revocation the survivor missed", async (cluster) => {
  const digest = poolerKeyDigest("key");
  const admit = async (name: string, isNew: boolean) => {
    const agent = await findAgent({ socket: cluster.node(name).socketPath });
    return agent.call("admitPooler", { digest, users: [cluster.user], verifier: scramVerifier("lookup"), isNew });
  };
  const hasRole = async () =>
    (await ask(cluster, "c", `SELECT FROM pg_roles WHERE rolname = '${poolerRoleName(digest)}'`)).length > 0;
  const survivor = cluster.node("c");
  await admit("c", true);
  await waitFor("the role to be replicated", hasRole, 30_000);
  await cluster.waitForHealthy();
  await survivor.stopHost();
  assert.equal((await pgReplica(cluster, "a", "proxy", "revoke", poolerKeyId(digest))).code, 0);
  await Promise.all(["a", "b"].map((name) => cluster.node(name).killHost()));

  const forced = await command(
    cluster,
    "force-quorum",
    "-D",
    survivor.pgdata,
    "--bindir",
    cluster.bindir,
    "--yes",
    "--revoke-pooler-keys",
  );
  assert.match(forced.out, new RegExp(`will be revoked.*${poolerKeyId(digest)}`), forced.err);
  survivor.startHost();
  await waitFor("the role to be dropped", async () => !(await hasRole().catch(() => true)), 60_000);
  await assert.rejects(admit("c", false), { code: "revoked-key" });
});
