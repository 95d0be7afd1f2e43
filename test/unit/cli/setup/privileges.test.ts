// Root runs the built program on a data directory whose owner has made its files lead to one that only root can read.
// PostgreSQL's programs are stand-ins, which record the user that they run as.
import assert from "node:assert/strict";
import { execFileSync, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import {
  chmodSync,
  existsSync,
  lchownSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { afterEach, beforeEach, describe, test } from "node:test";
import { findAccount, ownerOf } from "../../../../src/cli/privileges/accounts.js";
import { readLocalNode } from "../../../../src/cli/setup/local-node.js";
import { clearPendingChanges } from "../../../../src/features/proxy/cli/directory/pending-changes.js";
import { waitFor } from "../../../harness/wait.js";

const skip = process.getuid?.() !== 0 && "NOT TESTED: this test must run as root";
const [owner, other] = [4242, 4343];
/** A report keeps numbers, and the values of known settings. */
const secret = "987654321";
let base = "";
const program = resolve("dist/pg_replica.mjs");
const path = (name: string) => join(base, name);

function directory(name: string, uid = 0, mode = 0o755): void {
  mkdirSync(path(name), { mode });
  lchownSync(path(name), uid, uid);
}

function file(name: string, text: string, uid = 0, mode = 0o600): void {
  writeFileSync(path(name), text, { mode });
  lchownSync(path(name), uid, uid);
}

function link(name: string, target: string, uid = owner): void {
  symlinkSync(path(target), path(name));
  lchownSync(path(name), uid, uid);
}

function run(...args: string[]): { status: number | null; text: string } {
  const env = { PATH: process.env.PATH };
  const options = { cwd: base, env, encoding: "utf8", timeout: 120_000 } as const;
  const { status, stdout, stderr } = spawnSync(process.execPath, [program, ...args], options);
  return { status, text: stdout + stderr };
}

function report(pgdata: string, ...more: string[]): string {
  const { status, text } = run("report", "-D", pgdata, "--bindir", "bin", "--output", "private/report.tar.gz", ...more);
  assert.equal(status, 0, text);
  return execFileSync("tar", ["-xOzf", path("private/report.tar.gz")], { encoding: "utf8" });
}

describe("root and another user's files", { skip }, () => {
  beforeEach(() => {
    base = mkdtempSync(join(tmpdir(), "pgr-"));
    chmodSync(base, 0o755);
    directory("private", 0, 0o700);
    file("private/secret.conf", `port = ${secret}\n`, 0, 0o644);
    directory("home", owner);
    directory("home/data", owner, 0o700);
    file("home/data/postgresql.conf", "port = 5544\n", owner);
    file("calls", "", 0, 0o666);
    chmodSync(path("calls"), 0o666);
    directory("bin");
    const standIn = `#!/bin/sh\necho "$(id -ru) \${0##*/} $1" >>${path("calls")}\n[ "$1" != --describe-config ] || echo port\n`;
    for (const name of ["postgres", "pg_controldata"]) file(`bin/${name}`, standIn, 0, 0o755);
  });
  afterEach(() => rmSync(base, { recursive: true }));

  test("a path's owner is whoever can choose where it leads", () => {
    const uidOf = (name: string) => ownerOf(path(name))?.uid ?? 0;
    directory("others", other);
    link("home/to-root", "private");
    link("home/to-other", "others");
    link("by-root", "home/data", 0);
    link("loop", "loop", 0);
    const names = [
      "private/secret.conf",
      "private/missing",
      "loop",
      "home/missing",
      "home/to-root",
      "home/to-other",
      "by-root",
    ];
    assert.deepEqual(names.map(uidOf), [0, 0, 0, owner, owner, owner, owner]);
    chmodSync(path("bin"), 0o1777);
    assert.equal(uidOf("bin/missing"), 65_534);
    const server = findAccount("postgres");
    assert.ok(server !== null);
    directory("server", server.uid);
    link("home/to-server", "server");
    assert.equal(uidOf("home/to-server"), server.uid);
  });

  test("a report has nothing that the data directory's owner cannot read, except the logs that root names", () => {
    directory("home/data/pg_replica", owner);
    for (const name of ["data/linked.conf", "data/pg_hba.conf", "data/pg_replica/meta", "data.log", "named.log"])
      link(`home/${name}`, "private/secret.conf");
    file("home/data/postgresql.auto.conf", `include '${path("private/secret.conf")}'\n`, owner);
    file("home/data/current_logfiles", `stderr ${path("private/secret.conf")}\ncsvlog own.csv\n`, owner);
    file("home/data/own.csv", "1122334455\n", owner);
    file("private/root.log", "5566778899\n");
    const text = report("home/data", "--log", "home/named.log", "--log", "private/root.log");
    assert.doesNotMatch(text, new RegExp(secret));
    for (const expected of [/port = '?5544/, /1122334455/, /5566778899/, /not readable: .*permission denied/])
      assert.match(text, expected);
    assert.match(readFileSync(path("calls"), "utf8"), new RegExp(`^${owner} pg_controldata`, "m"));
    assert.equal(statSync(path("private/report.tar.gz")).uid, 0);
  });

  test("a report stays with the owner's rights if the data directory itself has become a link", () => {
    directory("etc");
    file("etc/secret.conf", `port = ${secret}\n`);
    link("home/replaced", "etc");
    const text = report("home/replaced");
    assert.match(text, /not readable: .*permission denied/);
    assert.doesNotMatch(text, new RegExp(secret));
  });

  test("a report lists no directory that only root can read", () => {
    for (const name of ["conf.d", "pg_replica"]) link(`home/data/${name}`, "private");
    const text = report("home/data");
    assert.match(text, /port = '?5544/);
    assert.match(text, /not readable: .*permission denied.*conf\.d/);
    assert.doesNotMatch(text, /secret\.conf/);
  });

  test("a report follows root's link to the data directory", () => {
    link("data", "home/data", 0);
    assert.match(report("data"), /port = '?5544/);
  });

  test("root neither writes a report nor deletes a proxy's file through another user's link", () => {
    link("home/out", "private");
    const { text } = run("report", "-D", "home/data", "--bindir", "bin", "--output", "home/out/report.tar.gz");
    assert.match(text, /permission denied/);
    file("private/pending.json", "{}");
    assert.throws(() => clearPendingChanges(path("home/out")), /EACCES/);
    assert.deepEqual(
      ["report.tar.gz", "pending.json"].map((name) => existsSync(path(`private/${name}`))),
      [false, true],
    );
  });

  test("any command reads through another user's link only what that user can read", () => {
    link("home/data/postmaster.pid", "private/secret.conf");
    assert.match(run("list", "-D", "home/data").text, /could not read file ".*postmaster.pid": permission denied/);
  });

  test("root reads its own file in another user's directory, and through its own link", () => {
    file("home/token", "not a token");
    file("private/token", "not a token");
    link("token", "private/token", 0);
    for (const name of ["home/token", "token"])
      assert.match(run("setup", "--dry-run", "--join-file", name).text, /the join token is incomplete/);
  });

  test("a node's configuration is read with its owner's rights, and root gets its own back", async () => {
    file("home/data/postgresql.auto.conf", `include '${path("private/secret.conf")}'\n`, owner);
    assert.equal((await readLocalNode(path("home/data"))).port, 5544);
    assert.deepEqual([process.geteuid?.(), process.getegid?.()], [0, 0]);
  });

  for (const command of ["force-quorum --yes", "confirm-move --yes", "config check", "prepare"]) {
    test(`${command} runs as the data directory's owner`, () => {
      file("home/data/PG_VERSION", "15\n", owner);
      const { text } = run(...command.split(" "), "-D", "home/data", "--bindir", "bin");
      const users = readFileSync(path("calls"), "utf8").match(/^\d+/gm);
      assert.deepEqual([...new Set(users)], [String(owner)], text);
    });
  }

  test("supervise runs its loop as the data directory's owner, passes signals on, and waits for its end", async (t) => {
    const loop = `#!/bin/sh
      note() { echo "$(id -ru) $1" >>${path("calls")}; }
      trap 'note HUP' HUP; trap 'note INT; exit 7' INT; note started
      while [ -d ${base} ]; do sleep 0.1; done`;
    file("bin/pg_replica_supervise", loop, 0, 0o755);
    // Without PG_VERSION, it does not look for the installed programs of that version.
    const args = [program, "supervise", "-D", "home/data", "--bindir", "bin"];
    const child = spawn(process.execPath, args, { cwd: base, env: { PATH: process.env.PATH }, stdio: "inherit" });
    t.after(() => child.kill("SIGKILL"));
    const exited = once(child, "exit");
    const noted = (word: string) =>
      waitFor(word, async () => readFileSync(path("calls"), "utf8").includes(`${owner} ${word}\n`));
    await noted("started");
    child.kill("SIGHUP");
    await noted("HUP");
    child.kill("SIGINT");
    assert.deepEqual(await exited, [7, null]);
  });

  test("backup list reads a passphrase from a pipe or from root's file, before it becomes postgres", () => {
    directory("repository");
    file("private/passphrase", "secret\n");
    file("bin/pgbackrest", `#!/bin/sh\nid -un >>${path("calls")}; exit 1\n`, 0, 0o755);
    for (const source of ["/dev/stdin", "private/passphrase"]) {
      writeFileSync(path("calls"), "");
      const args = [program, "backup", "list", "--repo", path("repository"), "--passphrase-file", source];
      const { stderr } = spawnSync("sh", ["-c", 'echo secret | "$@"', "sh", process.execPath, ...args], {
        cwd: base,
        env: { PATH: `${path("bin")}:${process.env.PATH}` },
        encoding: "utf8",
      });
      assert.match(readFileSync(path("calls"), "utf8"), /^postgres$/m, stderr);
    }
  });

  test("a container's witness takes its variables only after it has become the owner of their file", () => {
    directory("lib");
    directory("lib/pg_replica", owner);
    file("lib/pg_replica/witness.env", "PG_REPLICA_STATE_DIR=/state\n", owner);
    const script = `import { Command } from "commander";
      import { applyContainerDefaults } from "${import.meta.resolve("../../../../src/cli/container/defaults.js")}";
      applyContainerDefaults(new Command("witness"));
      console.log("%s %s", process.getuid(), process.env.PG_REPLICA_STATE_DIR);`;
    const inContainer = 'mount --bind "$0" /var/lib && exec "$1" --input-type=module -e "$2"';
    const args = ["--mount", "sh", "-c", inContainer, path("lib"), process.execPath, script];
    assert.equal(execFileSync("unshare", args, { encoding: "utf8" }), `${owner} /state\n`);
  });

  test("restore --into does not resume a copy that another user has prepared", () => {
    directory("copy", other);
    link("copy/restore.unfinished", "private/secret.conf", other);
    assert.match(run("restore", "--into", "copy", "--to", "latest", "--repo", path("repository")).text, /is not empty/);
    assert.equal(statSync(path("copy")).uid, other);
  });

  test("the package's script examines Debian's entry for the node as postgres", () => {
    const marker = "# Written by pg_replica for pg_lsclusters\n";
    const uid = findAccount("postgres")?.uid;
    directory("etc", uid);
    file("etc/own", marker, uid);
    file("private/marked", marker);
    link("etc/linked", "private/marked", uid);
    const rename = /^rename_listing\(\) \{.*?^\}/ms.exec(readFileSync("packaging/register.sh", "utf8"))?.[0];
    const script = `${rename}; for name in own linked missing; do rename_listing $name $name.unlisted; done; ls`;
    assert.equal(execFileSync("sh", ["-ec", script], { cwd: path("etc"), encoding: "utf8" }), "linked\nown.unlisted\n");
  });

  test("the demo does not take a directory that has files", () => {
    assert.equal(run("demo", "--directory", "bin").status, 2);
    assert.equal(statSync(path("bin")).uid, 0);
  });
});
