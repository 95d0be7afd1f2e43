// What counts as the archiver's progress in a shutdown, which waits 60 s for it.
// @postgres 13 18
import assert from "node:assert/strict";
import { existsSync, readFileSync, renameSync, rmSync, statSync, symlinkSync, unlinkSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { hasAdvanced } from "../../../src/control/server/activity.js";
import { readShutdownProgress } from "../../../src/postgres/server/shutdown-progress.js";
import { runTool, temporaryDirectory } from "../../harness/installation.js";
import { waitFor } from "../../harness/wait.js";

const root = temporaryDirectory();
const [pgdata, attempts] = [join(root, "data"), join(root, "attempts")];
before(() => runTool("initdb", ["--no-sync", "-A", "trust", "-U", "postgres", "-D", pgdata]));
after(() => rmSync(root, { recursive: true }));

const archiverOf = (postmaster: number) =>
  readShutdownProgress(pgdata, postmaster).processes.find(({ kind }) => kind === "archiver") ?? assert.fail();

/**
 * Shuts down a server that has several files to archive. Each run of its archive_command waits for the test, and then exits
 * with `status`. Returns whether the archiver has advanced between the first run and the second.
 * @param inSecondRun called at the end, with the postmaster's process ID
 */
async function advancesBetweenRuns(
  status: number,
  title: "on" | "off",
  inSecondRun?: (postmaster: number) => void,
): Promise<boolean> {
  rmSync(attempts, { force: true });
  const command = `echo $$ >>${attempts}; while [ ! -e ${root}/go.$$ ]; do sleep 0.05; done; exit ${status}`;
  const settings = `-k ${root} -h '' -p 5432 -c archive_mode=on -c update_process_title=${title} -c archive_command='${command}'`;
  await runTool("pg_ctl", ["-D", pgdata, "-l", join(root, "log"), "-o", settings, "start"]);
  const postmaster = Number.parseInt(readFileSync(join(pgdata, "postmaster.pid"), "utf8"), 10);
  const runs = () => (existsSync(attempts) ? readFileSync(attempts, "utf8").trim().split("\n") : []);
  const archiverInRun = async (count: number) => {
    await waitFor(`run ${count} of archive_command`, () => runs().length === count);
    await waitFor("the shutdown checkpoint", () => readShutdownProgress(pgdata, postmaster).checkpoint === "complete");
    const changedAtMs = statSync(join(pgdata, "pg_wal/archive_status")).mtimeMs;
    await waitFor("a reading of the queue", () => archiverOf(postmaster).step === String(changedAtMs));
    return archiverOf(postmaster);
  };
  try {
    const fill = ["-c", "SELECT txid_current()", "-c", "SELECT pg_switch_wal()"];
    await runTool("psql", ["-X", "-h", root, "-p", "5432", "-U", "postgres", ...fill, ...fill]);
    await runTool("pg_ctl", ["-D", pgdata, "-W", "-m", "fast", "stop"]);
    const first = await archiverInRun(1);
    await runTool("/bin/touch", [join(root, `go.${runs()[0]}`)]);
    const second = await archiverInRun(2);
    inSecondRun?.(postmaster);
    return first.step !== second.step || hasAdvanced(first, { ...second, storageWaits: null });
  } finally {
    await runTool("pg_ctl", ["-D", pgdata, "-m", "immediate", "stop"]);
  }
}

test("the archiver's next attempt at a file that has failed is not progress", async () => {
  assert.equal(await advancesBetweenRuns(1, "on"), false);
});

test("an archived file is progress, even if the archiver's title does not show it", async () => {
  assert.equal(await advancesBetweenRuns(0, "off"), true);
});

test("a shutdown can be observed while the WAL volume answers with errors", async () => {
  const [wal, moved] = [join(pgdata, "pg_wal"), join(root, "wal")];
  await advancesBetweenRuns(1, "on", (postmaster) => {
    renameSync(wal, moved);
    symlinkSync(wal, wal);
    try {
      assert.match(archiverOf(postmaster).title, /^archiver archiving /);
    } finally {
      unlinkSync(wal);
      renameSync(moved, wal);
    }
  });
});
