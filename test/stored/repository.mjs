// The files that pg_replica adds to a repository's archive, and a node's pgbackrest.conf. pgBackRest's own files are not ours to freeze.
import { copyFileSync, mkdirSync, rmSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";

const stores = {
  posix: { since: "0.4.0", options: { "repo1-path": "/backups" } },
  s3: { since: "0.4.0", options: { "repo1-type": "s3", "repo1-s3-bucket": "bucket", "repo1-s3-key": "not-a-key" } },
  azure: {
    since: "0.8.0",
    options: { "repo1-type": "azure", "repo1-azure-container": "c", "repo1-azure-key": "not-a-key" },
  },
  sftp: { since: "0.8.0", options: { "repo1-type": "sftp", "repo1-sftp-host": "store.example.com" } },
};

async function writeConfigs(release, root) {
  const written = {};
  for (const [name, { since, options }] of Object.entries(stores)) {
    if (!release.isAtLeast(since)) continue;
    const place = { pgdata: join(root, name), port: 5432, socketDirectory: "/run/postgresql" };
    const settings = { location: name, stanza: "orders", options };
    mkdirSync(join(place.pgdata, "pg_replica"), { recursive: true });
    if (release.isAtLeast("0.5.0")) await release.call("installNodeConfig", settings, place);
    else
      writeFileSync(
        join(place.pgdata, "pg_replica/pgbackrest.conf"),
        await release.call("renderNodeConfig", settings, place),
      );
    written[name] = options;
  }
  return written;
}

/** An SFTP archive with one segment, which is listed once. */
async function saveListings(release, root) {
  const segment = `000000010000000000000003-${"0".repeat(40)}.zst`;
  await release.replace("readIfArchived", async () => "");
  await release.replace("listArchive", async (_, path) =>
    path === "15-1" ? [{ name: segment.slice(0, 16), atMs: 0 }] : [{ name: segment, atMs: 1_800_000_000_000 }],
  );
  const listings = new (await release.get("ArchiveListings"))(
    await release.call("nodeRepository", join(root, "sftp")),
    {},
  );
  await listings.open([{ archiveId: "15-1", lastSegment: segment.slice(0, 24) }]);
  await listings.save();
  return { directory: segment.slice(0, 16), segments: [[3, 1_800_000_000_000]] };
}

export async function repository(release, root) {
  if (!release.isAtLeast("0.4.0")) return null;
  const archive = join(root, "archive/orders/15-1");
  mkdirSync(archive, { recursive: true });
  await release.replace("pgbackrest@/pgbackrest.ts", async (_, [command, file]) => {
    if (command !== "archive-push") throw new Error(`unexpected pgbackrest ${command}`);
    copyFileSync(file, join(archive, basename(file)));
  });
  const given = { configs: await writeConfigs(release, root), periods: [] };
  for (const timeline of [1, 26]) {
    const period = { timeline, startedAtMs: 1_800_000_000_000 + timeline, branch: "2" };
    const document = { postgresql: { parameters: { work_mem: `${timeline}MB` } }, backup: { keep: "3" } };
    given.entry = await release.fit("entrySchema@catalog", {
      clusterId: "orders",
      segmentBytes: 1 << 24,
      superuser: "admin",
      document,
    });
    given.periods.push(period);
    await release.call("writeArchived", {}, await release.call("catalogName", period), JSON.stringify(given.entry));
  }
  if (release.isAtLeast("0.5.0")) {
    given.outside = { "postgresql.conf": "work_mem = 8MB # caf\xe9", "pg_hba.conf": "local all all peer" };
    mkdirSync(join(root, "etc"));
    for (const [name, text] of Object.entries(given.outside)) writeFileSync(join(root, "etc", name), text, "latin1");
    await release.call(
      "saveOutsideFiles",
      {},
      { pgdata: join(root, "posix"), configFile: join(root, "etc/postgresql.conf") },
      26,
      {},
    );
    rmSync(join(root, "etc"), { recursive: true });
  }
  if (release.isAtLeast("0.7.0")) {
    given.damage = { timeline: 26, lsn: "A/3000100" };
    await release.call("recordDamage", {}, given.damage);
  }
  if (release.isAtLeast("0.9.0")) given.listing = await saveListings(release, root);
  return given;
}
