// Stand-ins for the container image and the postgres image below it. No container engine is involved.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { resolve } from "node:path";
import { buildRelease } from "../../integration/upgrade/installation.js";
import { derive, type Release } from "../packages/images.js";
import { localPackage } from "../packages/local-package.js";
import { type Image, Machine } from "../packages/machine.js";

/** A root file system, and what its Dockerfile tells an engine. */
export interface ContainerImage {
  readonly layers: Image;
  readonly environment: Readonly<Record<string, string>>;
  readonly entrypoint: readonly string[];
  readonly command: readonly string[];
  readonly user: string | undefined;
  readonly healthCheck: readonly string[];
  readonly stopSignal: NodeJS.Signals;
  destroy(): Promise<void>;
}

/** Has what our scripts expect of the postgres image. */
function postgresImage(release: Release): Promise<Image> {
  return derive(release, "postgres", (machine) =>
    machine.run(`mkdir /etc/postgresql-common; echo create_main_cluster = false > /etc/postgresql-common/createcluster.conf
      apt-get update && apt-get install -y --no-install-recommends postgresql-${release.major} locales xz-utils zstd
      localedef -i en_US -f UTF-8 en_US.UTF-8
      install -d /docker-entrypoint-initdb.d
      install -d -o postgres -g postgres -m 1777 /var/lib/postgresql/data`),
  );
}

async function build(release: Release, dockerfile: string, mounts: Record<string, string>, script: string) {
  const machine = new Machine(await postgresImage(release), mounts);
  await machine.run(script).catch(async (error: unknown) => {
    await machine.destroy();
    throw error;
  });
  const instruction = (name: string) => [...dockerfile.matchAll(new RegExp(`^${name} (.*)`, "gm"))].at(-1)?.[1];
  const list = (name: string): string[] => JSON.parse(/\[.*\]$/.exec(instruction(name) ?? "")?.[0] ?? "[]");
  return {
    layers: machine.snapshot(),
    environment: {
      PATH: `/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/usr/lib/postgresql/${release.major}/bin`,
      LANG: "en_US.utf8",
      PGDATA: /^PGDATA=(.*)/.exec(instruction("ENV") ?? "")?.[1] ?? "/var/lib/postgresql/data",
    },
    entrypoint: list("ENTRYPOINT"),
    command: list("CMD"),
    user: instruction("USER"),
    healthCheck: list("HEALTHCHECK"),
    stopSignal: instruction("STOPSIGNAL") as NodeJS.Signals,
    destroy: () => machine.destroy(),
  } satisfies ContainerImage;
}

/** Runs the Dockerfile's last stage, with a package that was built on this machine in place of its first. */
export async function currentImage(release: Release): Promise<ContainerImage> {
  const dockerfile = readFileSync("packaging/container/Dockerfile", "utf8");
  const script = /^RUN (?:--mount=\S+ )+(.*)/m.exec(dockerfile)?.[1] ?? assert.fail("the Dockerfile installs nothing");
  const mounts = { "/packages": await localPackage(), "/scripts": resolve("packaging/container") };
  return build(release, dockerfile, mounts, script);
}

/** The image of release 0.3.0. */
export async function releasedImage(release: Release): Promise<ContainerImage> {
  const commit = "9c646805";
  const show = (name: string) => execFileSync("git", ["show", `${commit}:packaging/container/${name}`]).toString();
  const mounts = { "/out": await buildRelease(commit), "/runtime": resolve(process.execPath, "../..") };
  const script = `apt-get update && apt-get install -y --no-install-recommends tini
    cp -r /out/usr /; cp /runtime/bin/node /usr/local/bin
    echo ${Buffer.from(show("entrypoint.sh")).toString("base64")} | base64 -d > /usr/local/bin/pg_replica-entrypoint
    chmod 755 /usr/local/bin/pg_replica-entrypoint`;
  return build(release, show("Dockerfile"), mounts, script);
}
