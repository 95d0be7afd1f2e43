// Uses the parts of a complete release that the other drills leave out, and upgrades Debian under its packages.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before, describe, it } from "node:test";
import { containerProblem, debian12, debian13, freshImage } from "./images.js";
import { execute, Machine, shell } from "./machine.js";
import { releasedRepository } from "./release.js";
import type { Repository } from "./repository.js";
import { addRepository, installPackage } from "./tutorial-install.js";

const { version } = JSON.parse(readFileSync("package.json", "utf8")) as { version: string };

describe("a complete release", { skip: containerProblem }, () => {
  let repository: Repository;

  async function download(path: string): Promise<string> {
    const response = await fetch(`${repository.url}/${path}`);
    assert.equal(response.status, 200, path);
    return response.text();
  }

  before(async () => {
    repository = await releasedRepository();
  });
  after(() => repository?.close());

  it("the first page leads to the manual, and each of its links and addresses is served", async () => {
    const page = await download("");
    const links = [...page.matchAll(/href="(.*?)"/g)].map(([, path]) => `${repository.url}/${path}`);
    const files = page.match(/http:\S+\.(sources|repo|tar\.gz)\b/g) ?? [];
    assert.equal(files.length, 4);
    for (const url of [...links, ...files]) assert.equal((await fetch(url, { method: "HEAD" })).status, 200, url);
    assert.match(await download("docs/"), /Tutorial/);
  });

  it("the SBOM lists the Node.js that the packages include", async () => {
    const bom = JSON.parse(await download(`sbom/pg_replica-${version}-1.cdx.json`));
    const node = bom.components.find(({ name }: { name: string }) => name === "node");
    const index = await download(
      `apt/dists/trixie/main/binary-${await execute(["dpkg", "--print-architecture"])}/Packages`,
    );
    assert.deepEqual(new Set(index.match(/(?<=^Nodejs-Version: ).*/gm)), new Set([node.version]));
  });

  it("Helm renders the chart from the repository", async () => {
    const manifests = await execute(
      shell(`helm=$(type -P helm || scripts/helm.sh); export HOME=$(mktemp -d); trap 'rm -r "$HOME"' EXIT
        "$helm" repo add pg-replica ${repository.url}/charts; "$helm" template db pg-replica/pg-replica`),
    );
    assert.match(manifests, /^kind: StatefulSet$/m);
  });

  it("without --all, release.sh would build all of that folder again, but not under the same revision", async () => {
    const options = `--key '${repository.key}' --base-url ${repository.url} --output '${repository.folder}'`;
    await assert.rejects(
      execute(shell(`scripts/release.sh ${options}`)),
      /built with --all --suite bookworm --suite trixie\n.*is not newer than/s,
    );
  });

  it("without --cluster, package.sh builds one Debian package and one RPM", async () => {
    const runtime = process.env.PG_REPLICA_DRILL_NODE;
    const names = await execute(
      shell(`output=$(mktemp -d); trap 'rm -r "$output"' EXIT
        PGDG_MIRROR=file:///missing scripts/package.sh --fast --output "$output" ${runtime ? `--runtime '${runtime}'` : ""} | sed 's|.*/||'`),
    );
    assert.match(names, /^postgresql-\d+-pg-replica_[\d.]+-1_\w+\.deb\npg_replica_\d+-[\d.]+-1\.\w+\.rpm$/);
  });

  it("an upgrade to Debian 13 replaces the proxy's package, and PostgreSQL 15 still gets updates", async (t) => {
    const machine = new Machine(await freshImage(debian12));
    t.after(() => machine.destroy());
    await addRepository(machine, debian12, repository);
    for (const kind of ["server", "proxy"] as const) await installPackage(machine, debian12, kind);
    const update = await repository.publishUpdate(debian12.suite, "postgresql-15-pg-replica");
    await machine.run(`sed -i s/${debian12.suite}/${debian13.suite}/ /etc/apt/sources.list /etc/apt/sources.list.d/*
      apt-get update --error-on=any && apt-get dist-upgrade && apt-get update --error-on=any`);
    assert.equal(
      await machine.run("dpkg-query --show pg-replica-proxy postgresql-15-pg-replica"),
      `pg-replica-proxy\t${version}-1.deb13\npostgresql-15-pg-replica\t${update}`,
    );
    assert.match(await machine.run("pg_replica demo --failover"), /All checks passed/);
  });
});
