// The entry point, with stand-ins for the programs that it calls. test/integration/packaging/image.test.ts runs the real ones.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import {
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
import { join } from "node:path";
import { test } from "node:test";

test("a container's PGPASSWORD is kept for the init scripts, and reaches neither the clone nor the server", (t) => {
  const directory = mkdtempSync(join(tmpdir(), "pgr-"));
  t.after(() => rmSync(directory, { recursive: true }));
  const programs = {
    id: "echo 1",
    getent: "",
    ln: "",
    pg_replica: 'echo "$1: $PGPASSWORD, $PG_REPLICA_SCRIPT_PASSWORD"',
  };
  for (const [name, text] of Object.entries(programs))
    writeFileSync(join(directory, name), `#!/bin/sh\n${text}\n`, { mode: 0o755 });
  const env = { PATH: `${directory}:${process.env.PATH}`, PGDATA: join(directory, "node"), PGPASSWORD: "given" };
  const output = execFileSync("packaging/container/entrypoint.sh", ["postgres"], { env, encoding: "utf8" });
  assert.equal(output, "container-node: , given\nsupervise: , \n");
});

test("a container with PG_REPLICA_PASSFILE is refused before it touches the volume", () => {
  const env = { PATH: process.env.PATH, PGDATA: "/nonexistent/node", PG_REPLICA_PASSFILE: "/passfile" };
  const start = () => execFileSync("packaging/container/entrypoint.sh", ["postgres"], { env, stdio: "pipe" });
  assert.throws(start, { status: 2, message: /PG_REPLICA_PASSFILE is no longer supported/ });
});

const skip = process.getuid?.() !== 0 && "NOT TESTED: this test must run as root";

test("root gives the volume to postgres, also through its own link, but follows no link of another user", {
  skip,
}, (t) => {
  const directory = mkdtempSync(join(tmpdir(), "pgr-"));
  t.after(() => rmSync(directory, { recursive: true }));
  writeFileSync(join(directory, "setpriv"), "#!/bin/sh\n", { mode: 0o755 });
  const script = readFileSync("packaging/container/entrypoint.sh", "utf8").replaceAll(
    "/var/run/postgresql",
    `${directory}/run`,
  );
  const [target, link] = [join(directory, "target"), join(directory, "link")];
  mkdirSync(join(target, "node/base"), { recursive: true });
  symlinkSync(target, link);
  const ownedByRootAfterStart = (linkOwner: number) => {
    lchownSync(link, linkOwner, linkOwner);
    const env = {
      PATH: `${directory}:${process.env.PATH}`,
      PGDATA: `${link}/node`,
      POSTGRES_INITDB_WALDIR: `${link}/wal`,
    };
    execFileSync("sh", ["-c", script, "entrypoint", "postgres"], { env });
    return ["", "node", "node/base", "wal"]
      .map((name) => statSync(join(target, name), { throwIfNoEntry: false })?.uid)
      .map((uid) => (uid === undefined ? "missing" : uid === 0));
  };
  assert.deepEqual(ownedByRootAfterStart(4242), [true, true, true, "missing"]);
  assert.deepEqual(ownedByRootAfterStart(0), [false, false, false, false]);
});
