// A cluster that release 0.1.0 has created is stopped, and starts on the present release.
// @postgres installed

import assert from "node:assert/strict";
import { rm } from "node:fs/promises";
import { after, mock } from "node:test";
import { askSocket } from "../../../src/cli/client/agent-socket.js";
import { DemoNode } from "../../../src/cli/demo/demo-cluster.js";
import { temporaryDirectory } from "../../harness/installation.js";
import { useCluster } from "../../harness/scenario.js";
import { ask, names, standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { buildRelease, currentBuild, Installation } from "./installation.js";

// Today's client refuses the old agents, and the harness needs their view.
const oldView = mock.method(DemoNode.prototype, "view", async function (this: DemoNode) {
  const answer = JSON.parse(await askSocket(this.socketPath, JSON.stringify({ command: "view", args: {} })));
  return answer.result ?? assert.fail(answer.message);
});

const directory = temporaryDirectory();
const installation = new Installation(directory);
const { scenario } = useCluster({ host: () => ({ address: "127.0.0.1", bindir: installation.bindir }) }, async () => {
  await installation.create();
  await installation.install(await buildRelease("57d9365a78d96ca2d7fe54cb42d317dad111eddd"));
});
after(() => rm(directory, { recursive: true, force: true }));

scenario("a stopped cluster of 0.1.0 keeps its rows, members and history", async (cluster) => {
  const onPrimary = async (text: string) => ask(cluster, (await standing(cluster)).primary, text);
  const members = "SELECT node_id FROM pg_replica.members() WHERE version %s '0.1.0' ORDER BY 1";
  const history = async () =>
    (await onPrimary("SELECT index, at, kind, token, node FROM pg_replica.history()")).map((row) =>
      JSON.stringify(row),
    );
  const all = names(cluster).map((node_id) => ({ node_id }));
  await onPrimary("CREATE TABLE kept AS SELECT 1 AS n");
  assert.deepEqual(await onPrimary(members.replace("%s", "=")), all);
  const events = await history();
  assert.notEqual(events.length, 0);

  await Promise.all(cluster.nodes.map((node) => node.stopHost()));
  oldView.mock.restore();
  await installation.install(currentBuild);
  for (const node of cluster.nodes) node.startHost();
  await cluster.waitForHealthy(60_000);

  assert.deepEqual(await onPrimary(members.replace("%s", "<>")), all);
  const later = await history();
  assert.deepEqual(
    events.filter((event) => !later.includes(event)),
    [],
  );
  await onPrimary("ALTER EXTENSION pg_replica UPDATE");
  const { primary } = await standing(cluster);
  const { code, err } = await pgReplica(cluster, primary, "switchover", "--yes");
  assert.equal(code, 0, err);
  await cluster.waitForHealthy(60_000);
  assert.notEqual((await standing(cluster)).primary, primary);
  await onPrimary("INSERT INTO kept VALUES (2)");
  assert.deepEqual(await onPrimary("SELECT n FROM kept ORDER BY n"), [{ n: 1 }, { n: 2 }]);
});
