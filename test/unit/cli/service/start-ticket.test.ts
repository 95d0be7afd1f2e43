import assert from "node:assert/strict";
import { existsSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { runPrepare } from "../../../../src/cli/service/prepare.js";
import { writeStartTicket } from "../../../../src/postgres/server/primary-start.js";
import { controlFileImage } from "../../postgres/formats/control-file-image.js";
import { temporaryDir } from "../../storage/helpers.js";
import { fakeTerminal } from "../fake-agent.js";

/** A primary that has been shut down. */
async function stoppedNode(t: TestContext) {
  const base = await temporaryDir(t);
  const [pgdata, bindir] = [join(base, "data"), join(base, "bin")];
  const stateDir = join(pgdata, "pg_replica");
  for (const path of [bindir, stateDir, join(pgdata, "global"), join(pgdata, "pg_wal")])
    mkdirSync(path, { recursive: true });
  writeFileSync(join(bindir, "postgres"), "#!/bin/sh\necho 'postgres (PostgreSQL) 15.0'\n", { mode: 0o755 });
  writeFileSync(join(pgdata, "PG_VERSION"), "15\n");
  writeFileSync(join(pgdata, "global", "pg_control"), controlFileImage(1300, 288));
  const prepare = () => runPrepare({ pgdata, bindir }, fakeTerminal());
  return { pgdata, stateDir, ticket: join(stateDir, "primary-start"), prepare };
}

test("prepare discards a start ticket that it finds, even a valid one", async (t) => {
  const { pgdata, stateDir, ticket, prepare } = await stoppedNode(t);
  await writeStartTicket(pgdata, stateDir);
  assert(existsSync(ticket));
  await prepare();
  assert(!existsSync(ticket));
});

test("prepare fails if it cannot discard a start ticket", async (t) => {
  const { ticket, prepare } = await stoppedNode(t);
  mkdirSync(ticket);
  await assert.rejects(prepare(), /EISDIR.*primary-start/);
});

test("a start ticket that cannot be written is an error, and leaves no ticket", async (t) => {
  const { pgdata, stateDir, ticket } = await stoppedNode(t);
  mkdirSync(join(stateDir, ".primary-start.tmp"));
  await assert.rejects(writeStartTicket(pgdata, stateDir), { code: "EISDIR" });
  assert(!existsSync(ticket));
});
