import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import {
  chmodSync,
  copyFileSync,
  mkdtempSync,
  readFileSync,
  realpathSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { type TestContext, test } from "node:test";
import { createUpdateProbe } from "../../../../src/agent/adapters/update-probe.js";
import type { AgentConfig } from "../../../../src/control/config/agent-config.js";
import { updateFinding } from "../../../../src/control/server/updates.js";
import { runsReplacedProgram } from "../../../../src/features/proxy/cli/processes/replaced.js";
import { mappedCode } from "../../../../src/postgres/os/mapped-code.js";
import { whyNotRunnable } from "../../../../src/postgres/server/programs.js";

/** A shell named "postgres", and a child of it that alone has loaded a private copy of a library. */
async function startServer(t: TestContext) {
  const bindir = realpathSync(mkdtempSync(`${tmpdir()}/pgr bin-`));
  t.after(() => rmSync(bindir, { recursive: true }));
  const path = `${bindir}/postgres`;
  copyFileSync("/bin/bash", path);
  const original = /\/\S+\/libm[.-]\S+/.exec(readFileSync("/proc/self/maps", "utf8"))?.[0] ?? assert.fail();
  const installLibrary = () => {
    copyFileSync(original, `${bindir}/new`);
    renameSync(`${bindir}/new`, `${bindir}/extension.so`);
  };
  installLibrary();
  const script = "LD_PRELOAD=./extension.so /bin/bash -c 'echo $$; read'; echo; read";
  const child = spawn(path, ["-c", script], { cwd: bindir });
  t.after(() => child.stdin.end());
  const sessionPid = Number(await once(child.stdout, "data"));
  const endSession = () => {
    child.stdin.write("\n");
    return once(child.stdout, "data");
  };
  const server = { postmasterPid: child.pid, bindir, pgdata: bindir, versionNum: 150_000 };
  const findUpdate = createUpdateProbe({ kind: "data", server } as AgentConfig) ?? assert.fail();
  return { bindir, path, sessionPid, findUpdate, installLibrary, endSession };
}

test("a replaced executable is detected, as is a new one that does not run, but a change of mode is not", async (t) => {
  const { bindir, path, findUpdate } = await startServer(t);
  chmodSync(path, 0o700);
  assert.equal(await findUpdate(false), null);
  assert.equal(await whyNotRunnable(bindir), null);

  writeFileSync(`${path}.new`, "#!/bin/sh\necho no libicu >&2; exit 127\n", { mode: 0o700 });
  renameSync(`${path}.new`, path);
  const update = await findUpdate(false);
  assert.deepEqual(update?.programs, ["PostgreSQL"]);
  assert.match(update?.obstacle ?? "", /no libicu/);
});

test("a replaced library is a pending restart for as long as a session has it loaded", async (t) => {
  const { sessionPid, findUpdate, installLibrary, endSession } = await startServer(t);
  // The first call finds the directories, and the second one notes their times.
  assert.deepEqual([await findUpdate(false), await findUpdate(false)], [null, null]);
  assert.equal(runsReplacedProgram(sessionPid), false);

  installLibrary();
  const update = (await findUpdate(false)) ?? assert.fail();
  assert.deepEqual(update.programs, ["system"]);
  assert.equal(updateFinding(update, "").problem, "a restart is pending after an update of extension.so");
  assert.equal(runsReplacedProgram(sessionPid), true);

  await endSession();
  assert.equal(await findUpdate(true), null);
});

test("a removed library counts as replaced, but data files, shared memory and generated code do not", () => {
  const maps = [
    "r-xp /usr/lib/libicuuc.so.71.1",
    "r--p /usr/lib/locale/locale-archive",
    "rw-s /dev/zero",
    "rwxs /SYSV0052e2c1",
    "r-xs /memfd:jit",
    "r-xp /tmp/jna-0/jna1.tmp",
    "r-xp /home/postgres/#1234",
  ].map((line) => `7f00-7f01 ${line.replace(" ", " 00000000 fd:01 42    ")} (deleted)\n`);
  assert.deepEqual(mappedCode(maps.join("")), [{ path: "/usr/lib/libicuuc.so.71.1", isReplaced: true }]);
});
