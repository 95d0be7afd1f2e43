// The slower ways in which a primary stops on a healthy host, and the ways in which the wait for it ends if its WAL
// cannot be handed over.
// @long

import assert from "node:assert/strict";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { asynchronous, useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor, waitForText } from "../../harness/wait.js";
import { ask, standing } from "../../support/checks.js";
import {
  blockHandover,
  commitUnreplicated,
  crashForGood,
  killSenders,
  nextPrimary,
  type Scene,
} from "../../support/crash.js";
import { freezeBackends } from "../../support/freeze.js";
import { setCrashRecoveryTimeout } from "../../support/settings.js";

// The lease is long enough for a whole node to restart on a busy machine.
const { scenario } = useCluster({
  failoverTimeoutMs: 10_000,
  settings: { ...asynchronous, "pg_replica.unresponsive_timeout": "5s" },
});
const deadlineMs = 60_000;

async function lastEvent(cluster: DemoCluster, node: string, kind: string): Promise<string> {
  const query = `SELECT description FROM pg_replica.history() WHERE kind = '${kind}' ORDER BY index DESC LIMIT 1`;
  return (await ask<{ description: string }>(cluster, node, query))[0]?.description ?? "";
}

async function waitUntilAwaited(cluster: DemoCluster, { old, standbys }: Scene): Promise<void> {
  const isAwaited = async () => {
    const { waitingFor } = await cluster.node(standbys[0] ?? "").view();
    return waitingFor?.includes(`waiting for ${old.name} to hand over its WAL or recover`) === true || `${waitingFor}`;
  };
  await waitFor(`the leader to wait for ${old.name}`, isAwaited, deadlineMs);
}

const accidents: Record<string, (scene: Scene, cluster: DemoCluster) => unknown> = {
  "the death and restart of the server, the agent and their supervisor": async ({ old }) => {
    await old.killHost();
    old.startHost();
  },
  "a hung server that the agent stops": ({ old }) => freezeBackends(old),
  "a crash while automatic failover is paused": async (scene, cluster) => {
    await ask(cluster, scene.old.name, "SELECT pg_replica.pause()");
    // The other WAL sender stays frozen, so the postmaster outlives the supervisor by seconds.
    killSenders({ ...scene, senders: scene.senders.slice(1) });
  },
  "a server that fails to start for a while, and an operator's failover": async (scene, cluster) => {
    const [standby = ""] = scene.standbys;
    await blockHandover(cluster);
    const repair = await crashForGood(scene);
    try {
      await waitUntilAwaited(cluster, scene);
      await ask(cluster, standby, `SELECT pg_replica.failover('${standby}')`);
    } finally {
      await repair();
    }
  },
};

for (const [what, inflict] of Object.entries(accidents)) {
  scenario(`a commit that no standby has survives ${what}`, async (cluster) => {
    const scene = await commitUnreplicated(cluster);
    const log = await watchLog(cluster, scene.old.name);
    await inflict(scene, cluster);
    const { primary } = await nextPrimary(cluster, scene.before);
    await ask(cluster, primary, "SELECT pg_replica.resume()");
    // The new primary is a standby that was handed the commit, or the recovered server.
    assert.deepEqual(await ask(cluster, primary, `TABLE ${scene.table}`), [{ id: 1 }]);
    await cluster.waitForHealthy(deadlineMs);
    // An agent that exits before its postmaster takes the last WAL and the Raft leadership with it.
    assert.doesNotMatch(await log(), /the supervisor exited while the postmaster is still running/);
  });
}

const endings: Record<string, { limitMs: number; end: (scene: Scene, cluster: DemoCluster) => unknown; says: RegExp }> =
  {
    "the time limit passes": {
      limitMs: 5000,
      end: () => {},
      says: /commits of \w.*, which did not recover within pg_replica.crash_recovery_timeout \(5 s\)/,
    },
    "an operator accepts the loss": {
      limitMs: 3_600_000,
      end: ({ standbys: [name = ""] }, cluster) =>
        ask(cluster, name, "SELECT pg_replica.failover(allow_data_loss => true)"),
      says: /commits of \w.*, and an operator accepted their loss/,
    },
    "its host dies": {
      limitMs: 3_600_000,
      end: ({ old }) => old.killHost(),
      says: /commits of \w.*, whose agent no longer answers/,
    },
  };

for (const [what, { limitMs, end, says }] of Object.entries(endings)) {
  scenario(`failover waits for a crashed server until ${what}`, async (cluster) => {
    await setCrashRecoveryTimeout(cluster, (await standing(cluster)).primary, limitMs);
    const scene = await commitUnreplicated(cluster);
    const log = await watchLog(cluster, scene.old.name);
    await blockHandover(cluster);
    const repair = await crashForGood(scene);
    try {
      await waitUntilAwaited(cluster, scene);
      await end(scene, cluster);
      const { primary } = await nextPrimary(cluster, scene.before, [...scene.standbys]);
      assert.deepEqual(await ask(cluster, primary, `TABLE ${scene.table}`), []);
      assert.match(await lastEvent(cluster, primary, "promote"), says);
    } finally {
      await repair();
      if (scene.old.supervisorPid === null) scene.old.startHost();
    }
    await cluster.waitForHealthy(deadlineMs);
    await waitForText(log, /rewound from/);
  });
}
