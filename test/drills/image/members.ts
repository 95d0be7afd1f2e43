// Two data nodes, a witness and a pooler, all restricted, through a failover and changes of their credentials.
import assert from "node:assert/strict";
import { after, before, it } from "node:test";
import { createMarks, environment, psql, sql, waitForHealthy, writeMark } from "../../containers/cluster.js";
import { type Container, Project, restricted } from "../../containers/container.js";
import type { Engine } from "../../containers/engine.js";

export function testMembers(engine: () => Engine): void {
  let project: Project;
  let a: Container, b: Container, w: Container, pooler: Container;
  const options = { environment: { ...environment, PG_REPLICA_PEERS: "a,b,w" }, flags: restricted };
  const throughPooler = `PGPASSWORD=${environment.POSTGRES_PASSWORD} psql -h pooler -p 6432 -U postgres -Atc 'SELECT pg_is_in_recovery()'`;
  before(async () => {
    project = new Project(engine());
    [a, b] = [project.add("a", options), project.add("b", options)];
    w = project.add("w", { ...options, command: ["witness"] });
    pooler = project.add("pooler", { ...options, command: ["pooler", "--set", "default_pool_size=3"] });
    for (const one of [a, b, w, pooler]) await one.start();
  });
  after(() => project?.destroy());

  it("the witness's vote lets the standby take over, and commands work in its container", async () => {
    const primary = await waitForHealthy([a, b]);
    await sql(primary, createMarks);
    await writeMark([a, b], 1);
    await w.waitForOutput("pg_replica doctor --strict", /All checks passed/);
    await w.checkHealth();
    await primary.stop("SIGKILL");
    await writeMark([primary === a ? b : a], 2);
    await primary.start();
    await waitForHealthy([a, b]);
    await a.waitForOutput(throughPooler, /^f$/);
  });

  it("a data node and the witness renew their certificates", async () => {
    for (const one of [a, w]) assert.match(await one.exec("pg_replica certificate renew"), /the new certificate/);
  });

  it("a node that a rotation has skipped catches up with a token, and the pooler still starts", async () => {
    const primary = await waitForHealthy([a, b]);
    const standby = primary === a ? b : a;
    await standby.stop();
    const rotate = `pg_replica rotate all --skip ${standby.name} --confirm`;
    await primary.waitForOutput(`${rotate} --dry-run 2>&1`, /Skipped/);
    await primary.exec(`${rotate} --yes`);
    const token = await primary.exec("pg_replica token create");
    standby.options.environment = { ...options.environment, PG_REPLICA_JOIN_TOKEN: token };
    await standby.start();
    await writeMark([a, b], 3);
    assert.doesNotMatch(standby.log(), /cloning/);
    assert.equal(await pooler.stop(), 0);
    await pooler.start();
    await a.waitForOutput(throughPooler, /^f$/);
  });

  it("a new node joins with a token, and does not bring the revoked join secret back", async () => {
    const more = { PG_REPLICA_PEERS: "", PG_REPLICA_JOIN_TOKEN: await a.exec("pg_replica token create") };
    const c = project.add("c", { environment: { ...environment, ...more } });
    await c.start();
    await c.waitForOutput(psql("SELECT count(*) FROM marks"), /^3$/);
    const late = project.add("d", { environment: { ...environment, PG_REPLICA_PEERS: "c,d" } });
    await late.start();
    await late.waitForLog(/c: the join secret was revoked/);
    await late.stop("SIGKILL");
  });

  it("the witness's volume is refused for a data node, and the witness returns", async () => {
    assert.equal(await w.stop(), 0);
    w.options.command = [];
    await w.start();
    assert.equal(await w.exit(), 2);
    assert.match(w.log(), /the volume belongs to a witness/);
    w.options.command = ["witness"];
    await w.start();
    await w.waitForOutput("pg_replica list", /streaming/);
  });
}
