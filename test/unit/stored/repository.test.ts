// What every release has added to a backup repository. test/stored/repository.mjs has the values.
import "../../support/features.js";
import assert from "node:assert/strict";
import { readdirSync, writeFileSync } from "node:fs";
import { delimiter, join } from "node:path";
import { nodeRepository, readConfig } from "../../../src/features/backups/adapters/config-file.js";
import type { RestorePlan } from "../../../src/features/backups/state/plan.js";
import { ArchiveListings } from "../../../src/features/backups/tasks/archive-listing.js";
import { readNewestEntry, recordedDamage, recordedPeriods } from "../../../src/features/backups/tasks/catalog.js";
import { readDatabases } from "../../../src/features/backups/tasks/info.js";
import { fetchOutsideFiles } from "../../../src/features/backups/tasks/outside-files.js";
import { assertKeeps, type Sample, testSample } from "./samples.js";

interface Given {
  /** The options by kind of store. */
  readonly configs: Readonly<Record<string, object>>;
  readonly periods: object;
  readonly entry: object;
  readonly outside?: object;
  readonly damage?: object;
  readonly listing?: { readonly directory: string; readonly segments: object };
}

const since = (since: string) => ({ sample: "repository", since });

/** The samples have none of pgBackRest's own files, so a script answers for it. It serves ours from the sample. */
function openRepository({ t, root }: Sample<Given>, store: string) {
  const info = [{ db: [{ id: 1, version: "15", "system-id": 7 }], repo: [], backup: [] }];
  const script = `#!/bin/sh
for last; do :; done
case "$*" in
*" info "*) echo '${JSON.stringify(info)}' ;;
*" repo-ls "*) echo '{"0000000100000000": {}}' ;;
*" repo-get "*) cat "${root}/$last" ;;
*) exit 1 ;;
esac
`;
  writeFileSync(join(root, "pgbackrest"), script, { mode: 0o755 });
  const { PATH } = process.env;
  process.env.PATH = [root, PATH].join(delimiter);
  t.after(() => Object.assign(process.env, { PATH }));
  return nodeRepository(join(root, store)) ?? assert.fail("the node has no repository");
}

testSample<Given>("a node keeps the settings of its repository", since("0.4.0"), ({ root, given, isSince }) => {
  assert.deepEqual(Object.keys(given.configs), ["posix", "s3", ...(isSince("0.8.0") ? ["azure", "sftp"] : [])]);
  for (const [store, expected] of Object.entries(given.configs)) {
    const { stanza, options } = readConfig(nodeRepository(join(root, store)) ?? assert.fail(store));
    assert.equal(stanza, "orders");
    assertKeeps(Object.fromEntries(options), expected);
  }
});

testSample<Given>(
  "the archive keeps the timelines, the configuration and the damage",
  since("0.4.0"),
  async (sample) => {
    const { root, given, isSince } = sample;
    const repository = openRepository(sample, "posix");
    const files = readdirSync(join(root, "archive/orders/15-1")).map((name) => ({ name, atMs: 0 }));
    assert.deepEqual(recordedPeriods(files), given.periods);
    assert.deepEqual(await readNewestEntry(repository, "15-1", files), given.entry);
    assert.deepEqual(recordedDamage(files), isSince("0.7.0") ? [given.damage] : []);
    if (!isSince("0.5.0")) return;
    const plan = { backup: { timeline: 26 }, systemIdentifier: "7" } as RestorePlan;
    assert.deepEqual(await fetchOutsideFiles(repository, plan, {}), given.outside);
  },
);

testSample<Given>("the saved listings of an SFTP archive are used", since("0.9.0"), async (sample) => {
  const repository = openRepository(sample, "sftp");
  const [archive] = await new ArchiveListings(repository, {}).open(await readDatabases(repository));
  const { directory, segments } = sample.given.listing!;
  const listing = archive?.directories.get(directory);
  assert.equal(listing?.isRemembered, true);
  assert.deepEqual([...listing.times], segments);
});
