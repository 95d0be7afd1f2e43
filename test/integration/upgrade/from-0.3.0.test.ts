// A rolling upgrade from release 0.3.0, with failovers between the releases, a logical slot and an archive.
// @postgres installed
// @long

import { existsSync } from "node:fs";
import { join } from "node:path";
import { waitFor } from "../../harness/wait.js";
import { ask, standing } from "../../support/checks.js";
import { deadlineMs, insert } from "../../support/slots.js";
import { testUpgradeFrom } from "./release-upgrade.js";
import { createUnreadSlot, expectUnreadChanges } from "./unread-slot.js";

const { scenario } = testUpgradeFrom({
  version: "0.3.0",
  commit: "9c64680556c01b6bee079395877f64ab99a4b647",
  protocol: 2,
  settings: {
    wal_level: "logical",
    archive_mode: "on",
    // Empty files are enough to see what was archived. The command runs in the data directory.
    archive_command: "touch ../archived-%f",
  },
  prepare: createUnreadSlot,
});

scenario("a logical slot from the old release still has its unread changes", expectUnreadChanges);

scenario("the upgraded primary archives its WAL", async (cluster) => {
  const { primary } = await standing(cluster);
  await insert(cluster, primary, 12);
  const [row] = await ask(cluster, primary, "SELECT pg_walfile_name(pg_switch_wal()) AS file");
  const isArchived = () => existsSync(join(cluster.directory, `archived-${row?.file}`));
  await waitFor(`${row?.file} to be archived`, isArchived, deadlineMs);
});
