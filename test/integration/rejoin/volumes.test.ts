// Nodes that lose a tablespace's volume or the contents of their data directory, or whose volume is too small.
import assert from "node:assert/strict";
import {
  appendFileSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  truncateSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import type { DemoCluster, DemoNode } from "../../../src/cli/demo/demo-cluster.js";
import { own } from "../../harness/installation.js";
import { useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor, waitForText } from "../../harness/wait.js";
import { ask } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";

const { scenario } = useCluster({ settings: { allow_in_place_tablespaces: "on" } });
const deadlineMs = 60_000;
let oid = "";

const mountPoint = ({ pgdata }: DemoNode) => `${pgdata}-cold`;

function unmount(node: DemoNode): void {
  renameSync(mountPoint(node), `${mountPoint(node)}.volume`);
  mkdirSync(mountPoint(node), 0o700);
  own(mountPoint(node));
}

function mount(node: DemoNode): void {
  renameSync(mountPoint(node), `${mountPoint(node)}.${Date.now()}`);
  renameSync(`${mountPoint(node)}.volume`, mountPoint(node));
}

async function replicaStatus({ address, httpPort }: DemoNode): Promise<number> {
  return (await fetch(`http://${address}:${httpPort}/replica`)).status;
}

/** Waits until the node has these rows, passes its health check and may be promoted. */
function waitForRepair(cluster: DemoCluster, node: DemoNode, rows: number): Promise<unknown> {
  const isRepaired = async () => {
    const [found] = await ask(cluster, node.name, "SELECT count(*)::int AS rows FROM cold");
    const { members } = await node.view();
    const isEligible = members.findLast(({ name }) => name === node.name)?.tags.nofailover === false;
    return (found?.rows === rows && isEligible && (await replicaStatus(node)) === 200) || `${found?.rows} rows`;
  };
  return waitFor(`${node.name} to be repaired`, isRepaired, deadlineMs);
}

scenario("reinit refuses a copy that cannot fit, and the server keeps running", async (cluster) => {
  const pid = cluster.node("b").postmasterPid();
  // A sparse file makes the primary larger than any volume here.
  const huge = join(cluster.node("a").pgdata, "base", "1", "999999");
  writeFileSync(huge, "");
  truncateSync(huge, 15 * 2 ** 40);
  own(huge);
  const refused = await pgReplica(cluster, "a", "reinit", "b", "--yes").finally(() => rmSync(huge));
  assert.match(refused.err, /cannot clone the primary: the clone needs at least \d+ MB on the volume of ".*\/b"/);
  assert.equal(cluster.node("b").postmasterPid(), pid);
});

scenario("a primary that loses a tablespace switches over to the only standby that has it", async (cluster) => {
  const [a, b, c] = [cluster.node("a"), cluster.node("b"), cluster.node("c")];
  await ask(cluster, "a", "CREATE TABLESPACE cold LOCATION ''");
  await ask(cluster, "a", "CREATE TABLE cold TABLESPACE cold AS SELECT generate_series(1, 1000) AS id");
  oid = String((await ask(cluster, "a", "SELECT oid FROM pg_tablespace WHERE spcname = 'cold'"))[0]?.oid);
  for (const node of cluster.nodes) {
    const records = join(node.pgdata, "pg_replica", "tablespaces.json");
    await waitFor(`${node.name} to see the table`, () => readFileSync(records, "utf8").includes('"holdsData":true'));
    // One machine allows only in-place tablespaces, so turn each into a link.
    const link = join(node.pgdata, "pg_tblspc", oid);
    renameSync(link, mountPoint(node));
    symlinkSync(mountPoint(node), link);
  }
  await ask(cluster, "a", "CHECKPOINT");

  await b.stopService();
  unmount(b);
  b.startHost();
  await ask(cluster, "a", "INSERT INTO cold VALUES (1001)");
  await waitFor("replay to fill the mount point of b", () => readdirSync(mountPoint(b)).length > 0, deadlineMs);
  // The primary may still have the last gossip of the previous agent.
  await waitFor("b to stream", async () => (await b.view()).self.state === "streaming", deadlineMs);
  await cluster.waitForHealthy();
  assert.equal(await replicaStatus(b), 503);
  const isReported = async () => {
    const { code, out } = await pgReplica(cluster, "a", "doctor");
    return (code !== 0 && out.includes(`tablespace ${oid}`) && out.includes("reinit b")) || out;
  };
  await waitFor("doctor to report the tablespace", isReported, deadlineMs);
  const isRefused = async () => {
    const { err } = await pgReplica(cluster, "c", "reinit", "c", "--source", "b", "--dry-run");
    return err.includes('node "b" lacks a volume') || err;
  };
  await waitFor("reinit to refuse b as its source", isRefused, deadlineMs);

  unmount(a);
  await cluster.waitForPrimary(["b", "c"]);
  assert.equal((await cluster.primary())?.name, c.name);
  for (const node of [a, b]) mount(node);
  for (const node of [a, b]) await waitForRepair(cluster, node, 1001);
});

scenario(
  "an emptied first node waits until its old tables are moved aside, and clones itself with its own settings and tablespace",
  async (cluster) => {
    const a = cluster.node("a");
    const memberId = async () => (await a.view()).self.id;
    const { clusterId } = await a.view();
    appendFileSync(join(a.pgdata, "pg_replica.conf"), "work_mem = '7MB'\n");
    await ask(cluster, "a", "SELECT pg_reload_conf()");
    const isSaved = () => {
      const { files } = JSON.parse(readFileSync(`${a.pgdata}.node`, "utf8")) as { files: { base64?: string }[] };
      return files.some(({ base64 = "" }) => Buffer.from(base64, "base64").includes("7MB"));
    };
    await waitFor("a to save its settings", isSaved);

    for (const removesDirectory of [false, true]) {
      const before = await memberId();
      await a.stopService();
      const paths = removesDirectory ? [a.pgdata] : readdirSync(a.pgdata).map((name) => join(a.pgdata, name));
      for (const path of paths) rmSync(path, { recursive: true, maxRetries: 5 });
      const log = await watchLog(cluster, "a");
      const [version = ""] = readdirSync(mountPoint(a));
      const tables = join(mountPoint(a), version);
      const files = readdirSync(tables, { recursive: true });
      a.startHost();
      const isNamed = async () => (await log()).includes(`would delete the tables in "${tables}"`);
      await waitFor("a to name its old tablespace", isNamed, deadlineMs);
      assert.deepEqual(readdirSync(tables, { recursive: true }), files);
      renameSync(tables, `${a.pgdata}-tables.${before}`);
      await waitForRepair(cluster, a, 1001);
      await cluster.waitForHealthy();
      await waitForText(log, /full copy: the data directory was emptied/);
      assert.ok((await memberId()) > before, "the node has a new identity");
      assert.equal((await a.view()).clusterId, clusterId);
      assert.deepEqual(await ask(cluster, "a", "SHOW work_mem"), [{ work_mem: "7MB" }]);
      const [location] = await ask(cluster, "a", `SELECT pg_tablespace_location(${oid}) AS path`);
      assert.equal(location?.path, mountPoint(a));
      assert.equal(existsSync(join(a.pgdata, "pg_replica.spaces")), false);
    }
  },
);
