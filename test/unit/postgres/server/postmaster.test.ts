import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { copyFile, mkdir, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { hasEndedWhole, isServerRunning } from "../../../../src/postgres/server/postmaster.js";

test("a server has fully exited once postmaster.pid is removed and none of its processes remains", async () => {
  const directory = await mkdtemp(join(tmpdir(), "pgr-"));
  const pgdata = join(directory, "data");
  try {
    assert.equal(hasEndedWhole(pgdata), false, "its volume is gone, and its backends may be left");
    await mkdir(join(pgdata, "global"), { recursive: true });
    await writeFile(join(pgdata, "global", "pg_control"), "");
    assert.equal(hasEndedWhole(pgdata), true);
    await writeFile(join(pgdata, "postmaster.pid"), "1\n");
    assert.equal(hasEndedWhole(pgdata), false, "a postmaster that was killed leaves it");
    await rm(join(pgdata, "postmaster.pid"));
    const program = join(directory, "postgres");
    await copyFile("/bin/cat", program);
    const hasEndedBeside = async (title: string): Promise<boolean> => {
      const left = spawn(program, [], { cwd: pgdata, argv0: title });
      // The kernel shows the title only after the "spawn" event, so wait for the program's echo.
      left.stdin.write("\n");
      await once(left.stdout, "data");
      const hasEnded = hasEndedWhole(pgdata);
      const ended = once(left, "exit");
      left.kill("SIGKILL");
      await ended;
      return hasEnded;
    };
    for (const title of ["postgres: app app [local] COMMIT", "postgres: logger app 10.0.0.1(5000) COMMIT"]) {
      assert.equal(await hasEndedBeside(title), false, "a postmaster that fails leaves its backends");
    }
    assert.equal(await hasEndedBeside("postgres: main: logger "), true, "it waits for the end of this agent");
    assert.equal(await hasEndedBeside("postgres: main: syslogger "), true);
    assert.equal(hasEndedWhole(pgdata), true);
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
});

test("a postmaster.pid left by a crash does not count as a running server", async () => {
  const pgdata = await mkdtemp(join(tmpdir(), "pgr-"));
  try {
    assert.equal(isServerRunning(pgdata), false);
    // Process 1 is another user's as a rule; a stand-alone backend writes its number negated.
    for (const text of ["1\n", "-17\n", ""]) {
      await writeFile(join(pgdata, "postmaster.pid"), text);
      assert.equal(isServerRunning(pgdata), false, text);
    }
  } finally {
    await rm(pgdata, { recursive: true });
  }
});
