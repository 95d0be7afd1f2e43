// How the scripts and install-extension obtain or report their prerequisites. Downloads come from a local mirror.
import assert from "node:assert/strict";
import { execFileSync, spawn, spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { after, test } from "node:test";
import { pathToFileURL } from "node:url";
import { bindir } from "../../harness/installation.js";

const directory = mkdtempSync(join(tmpdir(), "pg_replica prerequisites "));
after(() => rmSync(directory, { recursive: true, force: true }));

const run = (program: string, args: readonly string[], environment: NodeJS.ProcessEnv = {}) =>
  spawnSync(program, args, { encoding: "utf8", env: { ...process.env, ...environment } });

function write(name: string, content: string | Buffer): string {
  const path = join(directory, name);
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, content, { mode: 0o755 });
  return path;
}

const script = (name: string, body: string) => write(name, `#!/bin/sh\n${body}\n`);

test("a downloaded Node.js is kept only if its checksum matches", () => {
  const pins = readFileSync("packaging/node.sha256", "utf8");
  const [file = "", version = ""] = new RegExp(`node-(v[\\d.]+)-linux-${process.arch}.*`).exec(pins) ?? [];
  cpSync("scripts", join(directory, "scripts"), { recursive: true });
  write("packaging/node.sha256", pins);
  const environment = { NODEJS_ORG_MIRROR: pathToFileURL(directory).href, XDG_CACHE_HOME: directory };
  const fetchNode = () => run(join(directory, "scripts/fetch-node.sh"), [], environment);
  assert.match(fetchNode().stderr, /error: could not download .*\nhint: Set NODEJS_ORG_MIRROR/);

  script("official/bin/node", `echo ${version}`);
  const archive = execFileSync("tar", ["-czC", directory, "official"]);
  const mirrored = write(join(version, file), archive);
  const rejected = fetchNode();
  assert.match(rejected.stderr, /has checksum \w{64}, but \w{64} was expected/);
  assert.deepEqual([rejected.status, readdirSync(join(directory, "pg_replica"))], [1, []]);

  write("packaging/node.sha256", `${createHash("sha256").update(archive).digest("hex")}  ${file}\n`);
  const { stdout } = fetchNode();
  assert.equal(run(join(stdout.trim(), "bin/node"), []).stdout.trim(), version);
  rmSync(mirrored);
  assert.equal(fetchNode().stdout, stdout, "the second run uses the cache");
});

test("the scripts reject bad input before they install or build anything", () => {
  script("old/bin/node", "echo 26.0.9");
  const oldServer = script("old/pg_config", "echo PostgreSQL 12.9");
  const cases: ReadonlyArray<readonly [string[], RegExp, string?]> = [
    [["package.sh", "--pg", "12"], /version "12" is not supported/],
    [["package.sh", "--pg"], /--pg needs a value/],
    [["package.sh", "--pg=17"], /PG_CONFIG belongs to PostgreSQL 12, not 17/, oldServer],
    [["package.sh", "--format", "msi"], /invalid format "msi"/],
    [["package.sh", "--release", "1 2"], /invalid release/],
    [["package.sh", "--runtime", directory], /could not run ".*bin\/node"/],
    [["package.sh", "--runtime", join(directory, "old")], /26\.0\.9 .* is too old/],
    [["install.sh"], /version "12" is not supported/, oldServer],
    [["install.sh"], /could not run "\/missing"/, "/missing"],
    [["demo.sh", "--failvoer"], /unrecognized option/],
  ];
  for (const [[name, ...args], expected, pgConfig = process.env.PG_CONFIG] of cases) {
    const { status, stderr } = run(`scripts/${name}`, args, {
      PG_CONFIG: pgConfig,
      NODEJS_ORG_MIRROR: "file:///missing",
    });
    assert.match(stderr, /^error: /);
    assert.match(stderr, expected);
    assert.equal(status, 1);
  }
});

/** Runs shell commands against an apt that has PostgreSQL 99.3 installed, and offers the given headers. */
function withApt(commands: string, headers: readonly string[]) {
  const apt = script("apt/apt-get", "echo 'Inst postgresql-99 [99.3-0] (99.8-0 Debian:12 [amd64])'");
  script("apt/apt-cache", headers.map((version) => `echo "$2 | ${version} | main"`).join("\n"));
  script("apt/dpkg-query", 'test "$4" = postgresql-99 && echo 99.3-0');
  script("apt/id", "echo 0");
  const plan = "source scripts/lib/common.sh; plan_same_version postgresql-server-dev-99 postgresql-99";
  return run("bash", ["-ec", `${plan}; ${commands}`], { PATH: `${dirname(apt)}:${process.env.PATH}` });
}

test("the headers of the installed server are preferred to newer ones", () => {
  const plan = (headers: readonly string[]) => withApt("echo $planned_packages", headers).stdout.trim();
  assert.equal(plan(["99.8-0", "99.3-0"]), "postgresql-server-dev-99=99.3-0");
  assert.equal(plan(["99.8-0"]), "postgresql-server-dev-99");
});

test("an older Node.js is left alone, and the official build's library is installed before the download", () => {
  const old = dirname(script("earlier/node", "echo v26.0.9"));
  const { stderr } = withApt(
    `export PATH='${old}':$PATH XDG_CACHE_HOME='${old}' NODEJS_ORG_MIRROR=file:///missing; need_node`,
    ["99.3-0"],
  );
  assert.match(stderr, /installing curl ca-certificates libatomic1\n.*downloading file:.*error: could not download/s);
});

test("a plan that would upgrade a server is refused while it is running", async (context) => {
  assert.equal(withApt("install_planned", ["99.8-0"]).status, 0);
  const server = spawn("cat", { argv0: "/usr/lib/postgresql/99/bin/postgres" });
  context.after(() => server.kill());
  await once(server, "spawn");
  const { status, stderr } = withApt("install_planned", ["99.8-0"]);
  assert.match(stderr, /would upgrade PostgreSQL and restart its servers/);
  assert.equal(status, 1);
});

test("install-extension names everything that is missing", () => {
  const install = (pgConfig: string, environment = {}) =>
    run("dist/pg_replica.mjs", ["install-extension", "--dry-run", "--pg-config", pgConfig], environment);
  assert.match(install("/missing").stderr, /could not get the PostgreSQL version from "\/missing"/);
  const { status, stderr } = install(script("bare/pg_config", "echo PostgreSQL 16.1"), { CC: "missing-cc" });
  assert.match(stderr, /PostgreSQL 16 without missing-cc, the server headers, the libpq headers\nhint: .*16/);
  assert.equal(status, 2);
  assert.match(install(join(bindir, "pg_config")).stdout, /^would do: install pg_replica/);
  assert.match(
    run(join(bindir, "pg_replica"), ["install-extension"]).stderr,
    /does not include the extension's sources/,
  );
});

test("installing keeps npm's command if npm and PostgreSQL share a directory", () => {
  const bundle = write("shared/node_modules/pg_replica/dist/pg_replica.mjs", "npm's copy");
  const command = join(directory, "shared/pg_replica");
  symlinkSync(bundle, command);
  assert.equal(run("make", ["install-agent", `DESTDIR=${directory}`, "bindir=/shared"]).status, 0);
  assert.equal(readFileSync(command, "utf8"), "npm's copy");
});

/** Runs the last step of install.sh with a PATH of its own, and then shell commands. */
function afterLinking(name: string, commands: string, linkDirectory = "local") {
  const root = join(directory, name);
  const program = script(`${name}/server/pg_replica`, "echo ours");
  mkdirSync(join(root, "tools"));
  run("bash", ["-c", 'ln -s $(type -P env mkdir ln) "$0"', join(root, "tools")]);
  const link = 'source scripts/lib/common.sh; PATH=$1/local:$1/package:$1/tools; link_command "$0"';
  return run("bash", ["-euc", `${link}; ${commands}`, program, root], {
    PG_REPLICA_LINK_DIR: join(root, linkDirectory),
  });
}

test("the shell finds the command after an installation, which can be repeated", () => {
  const { stdout, stderr } = afterLinking("fresh", 'link_command "$0"; pg_replica');
  assert.equal(stdout, "ours\n");
  assert.doesNotMatch(stderr, /hint:|ln:/);
});

test("an installation neither replaces nor hides another pg_replica", () => {
  for (const place of ["local", "package"]) {
    script(`taken-${place}/${place}/pg_replica`, "echo theirs");
    const { stdout, stderr } = afterLinking(`taken-${place}`, "hash -r; pg_replica");
    assert.equal(stdout, "theirs\n");
    assert.match(stderr, /another installation\nhint: /);
  }
});

test("an installation prints a working PATH if its link is elsewhere or cannot be made", () => {
  for (const [name, place] of Object.entries({ elsewhere: "other", impossible: "server/pg_replica/bin" })) {
    const [advice] = /export PATH=.*/.exec(afterLinking(name, "true", place).stderr) ?? ["exit"];
    assert.equal(run("bash", ["-c", `${advice}; pg_replica`]).stdout, "ours\n");
  }
});

test("make uninstall removes the link to its own command, and no other", () => {
  const local = join(directory, "staged/usr/local/bin");
  mkdirSync(local, { recursive: true });
  const uninstall = (target: string) => {
    symlinkSync(target, join(local, "pg_replica"));
    assert.equal(run("make", ["uninstall", `DESTDIR=${directory}/staged`, "bindir=/server"]).status, 0);
    return readdirSync(local);
  };
  assert.deepEqual(uninstall("/server/pg_replica"), []);
  assert.deepEqual(uninstall("/other/pg_replica"), ["pg_replica"]);
});
