// What is shipped beside the program: the Debian package, units, the container's files. Nothing here needs a network.
import assert from "node:assert/strict";
import { type ExecFileSyncOptions, execFileSync, spawnSync } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { installed } from "../extension/server.js";

const directory = mkdtempSync(join(tmpdir(), "pg_replica-packages-"));
after(() => rmSync(directory, { recursive: true, force: true }));

const bindir = installed("--bindir");

function run(program: string, args: readonly string[], options: ExecFileSyncOptions = {}): string {
  return String(execFileSync(program, args, { encoding: "utf8", stdio: ["ignore", "pipe", "pipe"], ...options }));
}

/** All files below, relative. */
function filesBelow(path: string): string[] {
  return readdirSync(path, { recursive: true, withFileTypes: true })
    .filter((entry) => !entry.isDirectory())
    .map((entry) => join(entry.parentPath, entry.name).slice(path.length));
}

test("the Debian package installs what make install does, works, and leaves nothing when it is removed", () => {
  const file = run("packaging/debian/build.sh", [directory]).trim();
  const { version } = JSON.parse(readFileSync("package.json", "utf8")) as { version: string };
  const major = /^PostgreSQL (\d+)/.exec(installed("--version"))?.[1];
  assert.equal(run("dpkg-deb", ["-f", file, "Package"]).trim(), `postgresql-${major}-pg-replica`);
  assert.equal(run("dpkg-deb", ["-f", file, "Version"]).trim(), version);
  assert.match(run("dpkg-deb", ["-f", file, "Depends"]), new RegExp(`postgresql-${major}, nodejs \\(>= 20\\)`));
  const modes = run("dpkg-deb", ["-c", file]).trim().split("\n");
  for (const line of modes) assert.match(line, /^(drwxr-xr-x|-rw[x-]r-[x-]r-[x-]) root\/root /, line);

  const root = join(directory, "root");
  for (const path of ["info", "updates", "triggers"]) mkdirSync(join(root, "var/lib/dpkg", path), { recursive: true });
  for (const path of ["status", "available"]) writeFileSync(join(root, "var/lib/dpkg", path), "");
  const options = [`--root=${root}`, "--force-depends,not-root,script-chrootless", "--log=/dev/null"];
  const asRoot = process.getuid?.() === 0 ? [] : ["fakeroot", "--"];
  const dpkg = (...args: string[]) => {
    const [program = "", ...rest] = [...asRoot, "dpkg", ...options, ...args];
    run(program, rest);
  };
  dpkg("-i", file);
  const before = filesBelow(root).filter((path) => !path.startsWith("/var/lib/dpkg/"));
  const share = join(installed("--sharedir"), "pg_replica/pg_replica.mjs");
  const library = join(installed("--pkglibdir"), "pg_replica.so");
  const control = join(installed("--sharedir"), "extension/pg_replica.control");
  for (const path of [share, library, control, join(installed("--bindir"), "pg_replica_libpq")]) {
    assert(before.includes(path), `${path} in ${before.join(" ")}`);
    assert(readFileSync(join(root, path)).equals(readFileSync(path)), `${path} is what the tests run with`);
  }
  assert.equal(run(process.execPath, [join(root, share), "--version"]).trim(), version);
  assert(before.includes("/lib/systemd/system/pg_replica.service"));
  assert(before.some((path) => path.endsWith("/changelog.gz")));
  dpkg("--purge", `postgresql-${major}-pg-replica`);
  assert.deepEqual(
    filesBelow(root).filter((path) => !path.startsWith("/var/lib/dpkg/")),
    [],
  );
});

test("the installed command runs in a hook, and names a Node.js that is too old", () => {
  const pgReplica = (environment: NodeJS.ProcessEnv) =>
    spawnSync(join(bindir, "pg_replica"), ["--version"], { encoding: "utf8", env: { ...process.env, ...environment } });
  // Hooks and clone commands get the name of their node.
  const inHook = pgReplica({ PG_REPLICA_NODE: "a" });
  assert.deepEqual([inHook.status, inHook.stderr], [0, ""]);
  const old = join(directory, "node");
  writeFileSync(old, "#!/bin/sh\necho v16.20.2\n", { mode: 0o755 });
  assert.match(pgReplica({ PG_REPLICA_NODE_PATH: old }).stderr, /^warning: ".*\/node" is not Node\.js 20 or newer/);
});

/** systemd's own opinion of units; empty: nothing to say. Programs and users of the product have to exist for it. */
function verify(unit: string): string {
  const { status, stderr } = spawnSync("systemd-analyze", ["verify", "--man=no", "--recursive-errors=no", unit], {
    encoding: "utf8",
    env: { ...process.env, SYSTEMD_LOG_LEVEL: "warning", SYSTEMD_LOG_TARGET: "console" },
  });
  return `${status === 0 ? "" : `exit code ${status} `}${stderr}`.trim();
}

function unit(name: string, text: string): string {
  const path = join(directory, "units", name);
  mkdirSync(join(path, ".."), { recursive: true });
  writeFileSync(path, text);
  return path;
}

const systemd = (name: string) => readFileSync(join("packaging/systemd", name), "utf8");

test("systemd understands the units and the drop-in, which prepare before each start", () => {
  const whole = systemd("pg_replica.service").replaceAll("/usr/lib/postgresql/15/bin", bindir);
  assert.equal(verify(unit("pg_replica.service", whole)), "");
  const witness = systemd("pg_replica-witness.service").replaceAll("/usr/bin/pg_replica", `${bindir}/pg_replica`);
  assert.equal(verify(unit("pg_replica-witness.service", witness)), "");
  const distribution = `[Service]\nType=notify\nEnvironment=PGDATA=/data\nExecStart=${bindir}/postgres -D \${PGDATA}\n`;
  const path = unit("postgresql-15.service", distribution);
  const dropIn = systemd("drop-in.conf").replaceAll("/usr/pgsql-15/bin", bindir);
  unit("postgresql-15.service.d/drop-in.conf", dropIn);
  assert.equal(verify(path), "");
  for (const text of [whole, dropIn]) {
    assert.match(text, /^ExecStartPre=\S+\/pg_replica prepare -D \$\{PGDATA\}/m);
    assert.match(text, /^Restart=always$/m);
    assert.match(text, /^KillMode=process$/m);
  }
  assert.notEqual(verify(unit("bad.service", `${whole}\n[Service]\nExecStart=relative\n`)), "", "the check checks");
});

const instructions =
  /^(FROM|RUN|COPY|WORKDIR|USER|EXPOSE|STOPSIGNAL|ENTRYPOINT|ENV|ARG|CMD|VOLUME|LABEL|HEALTHCHECK)\s/;

test("the Dockerfile copies what there is, fixes its versions, and does not run as root", () => {
  const text = readFileSync("packaging/container/Dockerfile", "utf8").replaceAll(/\\\n/g, " ");
  const lines = text.split("\n").filter((line) => line.trim() !== "" && !line.startsWith("#"));
  for (const line of lines) assert.match(line, instructions, line);
  for (const line of lines.filter((one) => one.startsWith("FROM")))
    assert.match(line, /^FROM \w+:[\w.-]*\d[\w.-]*/, line);
  for (const line of lines.filter((one) => one.startsWith("COPY") && !one.includes("--from="))) {
    const sources = line.split(/\s+/).slice(1, -1);
    for (const source of sources) assert(existsSync(source), `${source} of: ${line}`);
  }
  assert.equal(
    lines.findLast((line) => line.startsWith("USER")),
    "USER postgres",
  );
  assert.match(lines.at(-1) ?? "", /^ENTRYPOINT \["tini", "--", /, "an init that reaps is above it");
  for (const script of ["packaging/container/entrypoint.sh", "packaging/hooks/vip"]) run("sh", ["-n", script]);
});

test("the compose file sets what the entry point needs, and nothing that it does not know", () => {
  const compose = readFileSync("packaging/container/compose.yaml", "utf8");
  const entrypoint = readFileSync("packaging/container/entrypoint.sh", "utf8");
  const known = new Set(entrypoint.match(/\b(?:PG_REPLICA_\w+|PGDATA|PGPORT)\b/g));
  const set = [...compose.matchAll(/^ +(PG\w+):/gm)].map(([, name]) => name ?? "");
  for (const name of set) assert(known.has(name), `${name} is read by the entry point`);
  const required = [...entrypoint.matchAll(/^: "\$\{(\w+):\?/gm)].map(([, name]) => name ?? "");
  for (const name of required) assert(set.includes(name), `${name} is set`);
  assert.doesNotMatch(compose, /\t/);
  const names = [...compose.matchAll(/^ {2}(\w+):\n {4}<<: \*node/gm)].map(([, name]) => name);
  const peers = /PG_REPLICA_PEERS: (.*)/.exec(compose)?.[1] ?? "";
  assert.deepEqual(
    peers.split(",").map((peer) => peer.split("=")[0]),
    names,
  );
  assert.equal(compose.match(/PG_REPLICA_JOIN: a:7400/g)?.length, names.length - 1, "one node makes the cluster");
  const dockerfile = /dockerfile: (.*)/.exec(compose)?.[1] ?? "";
  assert(existsSync(dockerfile), dockerfile);
  // Every anchor that is used is there.
  for (const [, anchor] of compose.matchAll(/\*(\w+)/g)) assert(compose.includes(`&${anchor}\n`), anchor);
});
