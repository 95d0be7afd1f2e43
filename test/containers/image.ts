// Builds packaging/container/Dockerfile from the working tree.
import { mkdtempSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { cached } from "../drills/packages/images.js";
import { execute, shell } from "../drills/packages/machine.js";
import { baseArchive, debianPackages, digest, major, nodeSite, npmCache, older } from "./downloads.js";
import { Engine } from "./engine.js";

export const imageName = "localhost/pg_replica:latest";
const baseName = "localhost/postgres:latest";

export const searchPath = (version: number) =>
  `/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/usr/lib/postgresql/${version}/bin`;

/** Gives the engine `imageName`. With an archive in PG_REPLICA_TEST_IMAGE, it only replaces that image's scripts and JavaScript. */
export async function provideImage(engine: Engine): Promise<void> {
  const archive = process.env.PG_REPLICA_TEST_IMAGE;
  if (!archive) return buildImage(engine, imageName, false);
  await engine.podman("load", "--input", resolve(archive));
  const replace = `for share in /usr/share/postgresql/*/pg_replica; do cp -r /dist/agent /dist/*js $share; done && \\
    for name in entrypoint init-scripts health pooler; do cp /scripts/$name.sh /usr/local/bin/pg_replica-$name; done && \\
    pg_replica --write-code-cache`;
  await extendImage(engine, imageName, `RUN ${replace}`, { "/dist": "dist", "/scripts": "packaging/container" });
}

/** Returns a store of images that has `baseName`. It is imported once and cached. */
async function baseStore(engine: Engine): Promise<string> {
  const settings = [
    `ENV PATH=${searchPath(major)}`,
    `ENV PG_MAJOR=${major}`,
    "ENV LANG=en_US.utf8",
    "VOLUME /var/lib/postgresql/data",
    "ENV NODEJS_ORG_MIRROR=file:///mirror/node",
    "ENV PGDG_MIRROR=file:///missing",
    "ENV npm_config_userconfig=/mirror/npm/npmrc",
  ];
  const args = ["import", ...settings.map((one) => `--change=${one}`), await baseArchive(), baseName];
  return cached(`store-${digest(args.join())}`, (path) =>
    engine.podman(`--root=${path}`, "--runroot=/run/base", "--storage-driver=overlay", ...args),
  );
}

/** @param withOlder adds the older major version, as for an upgrade */
export async function buildImage(engine: Engine, name: string, withOlder: boolean): Promise<void> {
  engine.useStores([await baseStore(engine)]);
  const site = await nodeSite();
  const context = mkdtempSync(join(engine.directory, "context-"));
  await execute(
    shell(`git ls-files -z --cached --others --exclude-standard | tar -c --null --ignore-failed-read -T - | tar -xC '${context}'
      cp '${site}/node.sha256' '${context}/packaging'`),
  );
  const mounts = {
    "/mirror/debian": await debianPackages(withOlder),
    "/mirror/node": site,
    "/mirror/npm": await npmCache(),
  };
  await build(engine, name, mounts, [
    `--build-arg=BASE=${baseName}`,
    ...(withOlder ? [`--build-arg=UPGRADE_FROM=${older.major}`] : []),
    `--file=${context}/packaging/container/Dockerfile`,
    context,
  ]);
}

type Mounts = Readonly<Record<string, string>>;

/** Builds `name` on top of `imageName`. @param mounts the host's directories, by their paths during the build */
export async function extendImage(engine: Engine, name: string, instructions: string, mounts: Mounts): Promise<void> {
  const context = mkdtempSync(join(engine.directory, "context-"));
  writeFileSync(join(context, "Dockerfile"), `FROM ${imageName}\n${instructions}\n`);
  await build(engine, name, mounts, [context]);
}

async function build(engine: Engine, name: string, mounts: Mounts, args: readonly string[]): Promise<void> {
  await engine.podman(
    "build",
    "--pull=never",
    "--format=docker",
    "--network=none",
    "--layers=false",
    `--tag=${name}`,
    `--cgroup-parent=${engine.cgroup}/build`,
    ...Object.entries(mounts).map(([inside, outside]) => `--volume=${resolve(outside)}:${inside}:O`),
    ...args,
  );
}

/** Writes an archive of `imageName`, which another engine can load. */
export async function saveImage(path: string): Promise<void> {
  const engine = await Engine.start();
  const partial = `${resolve(path)}.partial`;
  try {
    await provideImage(engine);
    rmSync(partial, { force: true });
    await engine.podman("save", "--output", partial, imageName);
    renameSync(partial, path);
  } finally {
    await engine.destroy();
  }
}
