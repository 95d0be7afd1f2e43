import assert from "node:assert/strict";
import { mkdtemp, readdir, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { directoryProbes } from "../../../../src/agent/adapters/directory-probes.js";
import { steadyCluster } from "../../control/fixtures.js";
import { fakeContext, runCommand } from "./fake-context.js";

const root = await mkdtemp(join(tmpdir(), "pg_replica-spaces-"));
after(() => rm(root, { recursive: true }));
const node = { host: { directories: directoryProbes } };

/** Runs `checkSpace` on the primary. On the standbys, `location` leads to `theirs`. */
function checkSpace(location: string, theirs: string) {
  const standby = fakeContext(steadyCluster(), { selfId: 2 }).context;
  const { context } = fakeContext(steadyCluster(), {
    askMember: (_member, _name, args) => runCommand(standby, "lookAtSpace", { ...args, location: theirs }, node),
  });
  return runCommand(context, "checkSpace", { location }, node);
}

test("a tablespace needs a separate directory on every standby, and the check leaves nothing behind", async () => {
  const [own, separate] = [await mkdtemp(join(root, "own")), await mkdtemp(join(root, "separate"))];
  assert.equal(await checkSpace(own, separate), null);
  await assert.rejects(checkSpace(own, own), { code: "shared-directory" });
  await assert.rejects(checkSpace(own, join(root, "missing")), { code: "no-directory" });
  assert.deepEqual(await readdir(own), []);
});

test("a location that is empty, relative or missing on the primary is left to PostgreSQL", async () => {
  for (const location of ["", ".", join(root, "missing")]) {
    assert.equal(await checkSpace(location, join(root, "missing")), null);
  }
});
