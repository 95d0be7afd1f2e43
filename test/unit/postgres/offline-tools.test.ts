import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { chmodSync, closeSync, copyFileSync, mkdirSync, mkdtempSync, openSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, describe, it } from "node:test";
import { readOwnSetting } from "../../../src/postgres/config/settings.js";
import { isConsistentAt, parseControlFile, readControlFile } from "../../../src/postgres/formats/control-file.js";
import { acquireToolLock } from "../../../src/postgres/prepare/lock.js";
import { StartupProcess } from "../../../src/postgres/server/startup-process.js";
import {
  expandCommand,
  parseProgress,
  runBaseBackup,
  runTool,
  toolConnection,
} from "../../../src/postgres/server/tools.js";
import { mountPointsOf } from "../../../src/postgres/volumes/mounts.js";
import { crc32c } from "../../../src/storage/crc32c.js";
import { waitFor } from "../../harness/wait.js";
import { controlFileImage as image } from "./formats/control-file-image.js";

const directory = mkdtempSync(join(tmpdir(), "pg_replica-tools-"));
after(() => rmSync(directory, { recursive: true, force: true }));

describe("the reader of pg_control", () => {
  it("computes CRC-32C", () => {
    assert.equal(crc32c(Buffer.from("123456789")), 0xe3069283);
  });

  it("reads the layouts of 13 to 18", () => {
    for (const [version, crcAt] of [
      [1300, 288],
      [1700, 288],
      [1800, 292],
    ] as const) {
      const control = parseControlFile(image(version, crcAt), "pg_control");
      assert.deepEqual(
        [control.systemIdentifier, control.state, control.checkpointLsn, control.timeline],
        ["7000000000000000001", "shut down", "1/28", 3],
      );
    }
  });

  it("reads the layout of 19, and refuses the neighbouring versions", () => {
    const moved = (bytes: Buffer) => {
      bytes.writeBigUInt64LE(0x100n, 144);
      bytes.writeUInt32LE(128, 204);
      bytes.writeDoubleLE(1234567, 216);
      bytes.writeUInt32LE(1, 268);
    };
    const { minRecoveryPoint, limits, dataChecksums } = parseControlFile(image(1905, 308, moved), "pg_control");
    assert.deepEqual([minRecoveryPoint, limits.max_locks_per_transaction, dataChecksums], ["0/100", 128, true]);
    for (const version of [1904, 1906])
      assert.throws(() => parseControlFile(image(version, 308, moved), "pg_control"), { code: "CONTROL_FILE_VERSION" });
  });

  it("finds the consistency point of a standby that cannot be queried", () => {
    const consistentAt = (lsn: string, write: (bytes: Buffer) => void = () => undefined) => {
      const recovering = (bytes: Buffer) => {
        bytes.writeBigUInt64LE(0x1_0000_0100n, 136);
        write(bytes);
      };
      mkdirSync(join(directory, "global"), { recursive: true });
      writeFileSync(join(directory, "global", "pg_control"), image(1300, 288, recovering));
      return isConsistentAt(directory, lsn);
    };
    assert.deepEqual([consistentAt("1/100"), consistentAt("1/FF")], [true, false]);
    assert.equal(
      consistentAt("1/200", (bytes) => bytes.writeBigUInt64LE(0x28n, 152)),
      false,
      "a copy whose backup's end is still to come",
    );
    rmSync(join(directory, "global"), { recursive: true });
  });

  it("detects the end of WAL on a server that rejects connections, even before consistency", async () => {
    mkdirSync(join(directory, "global"), { recursive: true });
    const recovering = (bytes: Buffer) => bytes.writeBigUInt64LE(0x1_0000_0100n, 136);
    writeFileSync(join(directory, "global", "pg_control"), image(1300, 288, recovering));
    copyFileSync("/bin/cat", join(directory, "postgres"));
    const left = spawn(join(directory, "postgres"), [], { cwd: directory, argv0: "postgres: startup recovering 0001" });
    await once(left, "spawn");
    try {
      const startup = new StartupProcess(directory);
      const endAt = (lsn: string) =>
        waitFor("the startup process to be idle", () => startup.end(async () => ({ lsn, timeline: 2, atEnd: true })));
      assert.deepEqual(await endAt("1/100"), { inRecovery: true, replayDone: true, replayLsn: "1/100", timeline: 2 });
      assert.deepEqual(await endAt("1/FF"), {
        inRecovery: null,
        replayDone: true,
        replayLsn: null,
        timeline: null,
        shortWal: { endLsn: "1/FF", timeline: 2, minRecoveryLsn: "1/100" },
      });
    } finally {
      left.kill("SIGKILL");
      // Until then nobody can write to its program.
      await once(left, "exit");
      rmSync(join(directory, "global"), { recursive: true });
    }
  });

  it("refuses a damaged, short, unknown or missing file", () => {
    const damaged = image(1300, 288);
    damaged.writeUInt8(1, 100);
    assert.throws(() => parseControlFile(damaged, "f"), { code: "CONTROL_FILE_DAMAGED" });
    assert.throws(() => parseControlFile(Buffer.alloc(10), "f"), { code: "CONTROL_FILE_DAMAGED" });
    assert.throws(() => parseControlFile(image(1201, 288), "f"), { code: "CONTROL_FILE_VERSION" });
    assert.throws(() => readControlFile(directory), { code: "CONTROL_FILE_UNREADABLE" });
  });
});

it("an unknown setting reads as unset, even with German server messages", async () => {
  const german = `case " $* " in
  *" lc_messages=C "*) echo 'FATAL:  unrecognized configuration parameter "pg_replica.state_dir"' ;;
  *) echo 'FATAL:  unbekannter Konfigurationsparameter »pg_replica.state_dir«' ;;
esac >&2
exit 1`;
  writeFileSync(join(directory, "postgres"), `#!/bin/sh\n${german}\n`, { mode: 0o755 });
  const options = { pgdata: directory, bindir: directory, name: "pg_replica.state_dir" };
  assert.equal(await readOwnSetting(options), "");
});

it("a mount point may have blanks in its name", () => {
  const line = (path: string) => `36 35 98:0 /mnt1 ${path} rw,noatime master:1 - ext3 /dev/root rw,errors=continue`;
  const found = mountPointsOf(`${line("/")}\n${line("/my\\040data/pg_wal")}\n`);
  assert.deepEqual([...found], ["/", "/my data/pg_wal"]);
});

describe("running a tool", () => {
  const tool = (name: string, script: string) => {
    writeFileSync(join(directory, name), `#!/bin/sh\n${script}\n`);
    chmodSync(join(directory, name), 0o755);
    return name;
  };

  it("includes the tool's last output in the error", async () => {
    const run = runTool({ bindir: directory, tool: tool("fails", "echo 'pg: no such thing' >&2; exit 3"), args: [] });
    await assert.rejects(run, {
      code: "TOOL_FAILED",
      message: "fails exited with status 3; last output:\n  pg: no such thing",
    });
  });

  it("reports a missing program", async () => {
    await assert.rejects(runTool({ bindir: directory, tool: "missing", args: [] }), { code: "TOOL_NOT_FOUND" });
  });

  it("leaves no timer that would delay the server start", async () => {
    const timers = () => process.getActiveResourcesInfo().filter((kind) => kind === "Timeout").length;
    const before = timers();
    await runTool({ bindir: directory, tool: tool("quick", "exit 0"), args: [] });
    assert.equal(timers(), before);
  });

  it("reports progress and omits it from the output", async () => {
    const seen: number[] = [];
    const script = "printf '  10/40 kB (25%%), 0/1 tablespace\\r 40/40 kB (100%%)\\n' >&2; echo done";
    const lines = await runTool({
      bindir: directory,
      tool: tool("progress", script),
      args: [],
      onProgress: (progress) => seen.push(progress.doneBytes),
    });
    assert.deepEqual([seen, lines], [[10_240, 40_960], ["done"]]);
    assert.equal(parseProgress("nothing"), null);
  });

  it("fills in the escapes of a configured command, each once", () => {
    const values = { p: "pg_wal/%f", f: "$&" };
    assert.equal(expandCommand("cp %p /a/%f; date +%%p %x %", values), "cp pg_wal/%f /a/$&; date +%p %x %");
  });

  it("limits a full copy only when that is asked for", async () => {
    tool("pg_basebackup", 'echo "$@" >&2; exit 1');
    const reported = async (maxRateKb?: number) => {
      const rate = maxRateKb === undefined ? {} : { maxRateKb };
      const run = runBaseBackup({ bindir: directory, sourceDsn: "host=a", target: "t", warn: () => {}, ...rate });
      return run.then(String, (error: Error) => error.message);
    };
    assert.match(await reported(51_200), / --max-rate=51200k/);
    for (const none of [undefined, 0]) assert.doesNotMatch(await reported(none), /max-rate/);
  });

  it("copies damaged pages as they are if asked to, and says which", async () => {
    const [target, space] = [join(directory, "damaged-copy"), join(directory, "space")];
    // Like the real one it insists on an empty directory, and leaves what it has of a copy with damaged pages.
    const script = `mkdir -p ${target}/pg_tblspc ${space} && touch ${target}/PG_VERSION ${space}/PG_15
ln -s ${space} ${target}/pg_tblspc/16384
case " $* " in *" --no-verify-checksums "*) exit 0 ;; esac
echo 'WARNING:  checksum verification failed in file "./base/5/24576", block 2: calculated D631 but expected 5505' >&2
echo 'pg_basebackup: error: checksum error occurred' >&2
exit 1`;
    tool("pg_basebackup", `[ -z "$(ls -A ${target} 2>/dev/null; ls -A ${space} 2>/dev/null)" ] || exit 2\n${script}`);
    // Syncs the copy on some file systems.
    tool("initdb", "exit 0");
    const warnings: string[] = [];
    const backup = { bindir: directory, sourceDsn: "host=a", target, warn: (text: string) => void warnings.push(text) };
    await runBaseBackup({ ...backup, acceptsDamage: true });
    assert.equal(warnings.length, 1);
    assert.match(warnings[0] ?? "", /damaged pages.*Repair them on the source: .*"\.\/base\/5\/24576", block 2/);
  });

  it("keeps a password off the command line", () => {
    const { dsn, environment } = toolConnection("host=a password=secret", "x");
    assert.doesNotMatch(dsn, /secret/);
    assert.deepEqual(environment, { PGPASSWORD: "secret" });
    assert.throws(() => toolConnection("host=a sslpassword=x", "x"), { code: "CONNINFO_UNSUPPORTED" });
    assert.throws(() => toolConnection("host=a scram_client_key=x", "x"), /"scram_client_key" would be visible/);
  });
});

describe("the lock of the tools", () => {
  it("is acquired after terminating a tool orphaned by a killed prepare", async () => {
    const path = join(directory, "prepare.lock");
    const fd = openSync(path, "a");
    // A program by the name of a tool, that inherits the locked file as pg_basebackup's WAL streamer does.
    copyFileSync("/bin/sleep", join(directory, "pg_basebackup"));
    chmodSync(join(directory, "pg_basebackup"), 0o755);
    const locker = spawn("flock", ["-n", "3"], { stdio: ["ignore", "ignore", "inherit", fd] });
    await new Promise((resolve) => locker.on("exit", resolve));
    const left = spawn(join(directory, "pg_basebackup"), ["600"], { stdio: ["ignore", "ignore", "ignore", fd] });
    const ended = new Promise((resolve) => left.on("exit", (_, signal) => resolve(signal)));
    closeSync(fd);
    const reported: string[] = [];
    const lock = await acquireToolLock(directory, (message) => reported.push(message));
    assert.equal(await ended, "SIGKILL");
    assert.match(reported.join("\n"), new RegExp(`pg_basebackup \\(pid ${left.pid}\\)`));
    lock.release();
  });

  it("is refused while another process holds it, which is left alone", async () => {
    const other = spawn("flock", ["-n", join(directory, "prepare.lock"), "sh", "-c", "echo ready; read line"]);
    await new Promise((resolve) => other.stdout.once("data", resolve));
    await assert.rejects(
      acquireToolLock(directory, () => {}),
      { code: "PREPARE_LOCKED" },
    );
    assert.equal(other.exitCode, null);
    assert.equal(other.signalCode, null);
    const ended = new Promise((resolve) => other.on("exit", resolve));
    other.stdin.end("\n");
    await ended;
  });
});
