// Replacing the image: with one of a newer release, and with one of another major version.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { it } from "node:test";
import {
  createMarks,
  environment,
  psql,
  sql,
  waitForHealthy,
  writeFiles,
  writeMark,
} from "../../containers/cluster.js";
import { type Container, Project } from "../../containers/container.js";
import { major, older } from "../../containers/downloads.js";
import type { Engine } from "../../containers/engine.js";
import { buildImage, extendImage, imageName, searchPath } from "../../containers/image.js";
import { buildRelease } from "../../integration/upgrade/installation.js";

const names = ["a", "b", "c"];

/** Puts a release's programs and entry point in place of the present ones. */
async function releasedImage(project: Project, commit: string): Promise<string> {
  const entrypoint = execFileSync("git", ["show", `${commit}:packaging/container/entrypoint.sh`]);
  const scripts = writeFiles(project, "released", { "pg_replica-entrypoint*": entrypoint });
  const replace = "rm -r /usr/share/postgresql/*/pg_replica/* && cp -r /out/usr / && cp /scripts/* /usr/local/bin";
  const image = `localhost/pg_replica:${commit}`;
  const mounts = { "/out": await buildRelease(commit), "/scripts": scripts };
  await extendImage(project.engine, image, `RUN ${replace}`, mounts);
  return image;
}

async function replaceInTurn(nodes: readonly Container[], release: string): Promise<void> {
  const isOld = psql(`SELECT DISTINCT version = '${release}' FROM pg_replica.members()`);
  for (const node of nodes) await node.start();
  await sql(await waitForHealthy(nodes), createMarks);
  await nodes[0]?.waitForOutput(isOld, /^t$/);
  for (const [at, node] of nodes.toReversed().entries()) {
    assert.equal(await node.stop(), 0);
    node.options.image = imageName;
    await node.start();
    await waitForHealthy(nodes);
    await writeMark(nodes, at + 1);
    assert.doesNotMatch(node.log(), /^warning|cloning/m);
  }
  await nodes[0]?.waitForOutput(isOld, /^f$/);
}

export function testUpgrades(engine: () => Engine): void {
  it("the image of release 0.10.0 is replaced on one node at a time, with the same variables", async (t) => {
    const project = new Project(engine());
    t.after(() => project.destroy());
    const image = await releasedImage(project, "33a57233");
    await replaceInTurn(
      names.map((name) => project.add(name, { image, environment })),
      "0.10.0",
    );
  });

  it("an image with UPGRADE_FROM runs the old major version, and upgrades it for the plain image", async (t) => {
    const project = new Project(engine());
    t.after(() => project.destroy());
    const image = "localhost/pg_replica:upgrade";
    await buildImage(engine(), image, true);
    // PATH makes the first node create an old cluster. The others must find its version themselves.
    const a = project.add("a", { image, environment: { ...environment, PATH: searchPath(older.major) } });
    const nodes = [a, project.add("b", { image, environment }), project.add("c", { image, environment })];
    const restart = async (options: Container["options"]) => {
      assert.equal(await a.stop(), 0);
      Object.assign(a.options, options);
      await a.start();
    };
    const expectVersion = async (version: number) => {
      await waitForHealthy(nodes);
      for (const node of nodes) assert.equal(Number.parseInt(await sql(node, "SHOW server_version"), 10), version);
    };
    for (const node of nodes) await node.start();
    await sql(await waitForHealthy(nodes), createMarks);
    await writeMark(nodes, 1);
    await restart({ image: imageName, environment });
    await a.waitForLog(/this image lacks PostgreSQL \d+.*\n.*UPGRADE_FROM/);
    await a.stop("SIGKILL");
    a.options.image = image;
    await a.start();
    await expectVersion(older.major);

    await a.exec(`pg_replica upgrade --to ${major} --yes`);
    await writeMark(nodes, 2);
    await restart({ image: imageName, environment });
    await expectVersion(major);
    await writeMark(nodes, 3);
    assert.doesNotMatch(a.log(), /cloning/);
  });
}
