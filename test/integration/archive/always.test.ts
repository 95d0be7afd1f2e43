// With archive_mode = always, every node has an archive of its own.
import assert from "node:assert/strict";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { useCluster } from "../../harness/scenario.js";
import {
  copyTo,
  filesOfTimeline,
  fillSegment,
  historyFile,
  promoteByHand,
  waitForFiles,
} from "../../support/archives.js";
import { ask, names, standing } from "../../support/checks.js";
import { roles, switchOver } from "../../support/slots.js";

const { scenario } = useCluster({
  failoverTimeoutMs: 6000,
  settings: { archive_mode: "always", archive_command: copyTo("$PWD.archive") },
});

const archiveOf = (cluster: DemoCluster, name: string) => `${cluster.node(name).pgdata}.archive`;

scenario(
  "a primary archives its last segment at shutdown, and all nodes archive the next timeline",
  async (cluster) => {
    const { primary, next } = await roles(cluster);
    await fillSegment(cluster, primary);
    const [last] = await ask(
      cluster,
      primary,
      "SELECT pg_walfile_name(pg_logical_emit_message(true, 'test', '')) AS name",
    );
    await switchOver(cluster, next);
    await waitForFiles(archiveOf(cluster, primary), [last?.name]);
    const files = [historyFile((await standing(cluster)).timeline), await fillSegment(cluster, next)];
    for (const name of names(cluster)) await waitForFiles(archiveOf(cluster, name), files);
  },
);

scenario(
  "a manually promoted standby archives none of its timeline, and resumes archiving after the rewind",
  async (cluster) => {
    const { primary, other } = await roles(cluster);
    const { timeline } = await standing(cluster);
    await promoteByHand(cluster, other);
    await fillSegment(cluster, primary);
    await waitForFiles(archiveOf(cluster, other), [await fillSegment(cluster, primary)]);
    assert.deepEqual(filesOfTimeline(archiveOf(cluster, other), timeline + 1), []);
  },
);
