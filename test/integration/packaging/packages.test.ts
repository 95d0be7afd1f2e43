// Checks the packages, the units and the container files. installation.test.ts installs the .deb and runs it.
// @postgres installed
import assert from "node:assert/strict";
import { type ExecFileSyncOptions, execFileSync, spawnSync } from "node:child_process";
import {
  accessSync,
  constants,
  copyFileSync,
  existsSync,
  mkdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { basename, join } from "node:path";
import { after, before, test } from "node:test";
import { Command } from "commander";
import { parse } from "yaml";
import { readContainer } from "../../../src/cli/container/environment.js";
import { manPage } from "../../../src/cli/install/man-page.js";
import { bindir, major, temporaryDirectory } from "../../harness/installation.js";
import { withCompilerCache } from "../../support/compiler-cache.js";
import { scriptsOf } from "../../support/extension-sql.js";

const directory = temporaryDirectory();
after(() => rmSync(directory, { recursive: true, force: true }));

function run(program: string, args: readonly string[], options: ExecFileSyncOptions = {}): string {
  return String(execFileSync(program, args, { encoding: "utf8", stdio: ["ignore", "pipe", "pipe"], ...options }));
}

const { version } = JSON.parse(readFileSync("package.json", "utf8")) as { version: string };
const root = join(directory, "root");
const share = join(root, `usr/share/postgresql/${major}/pg_replica`);
const runtime = join(directory, "runtime");
let [deb, rpm, proxyDeb, proxyRpm] = ["", "", "", ""];

/** Returns a package like PGDG's, which has this machine's program. */
function pgbouncerPackage(version: string): string {
  const tree = join(directory, `pgbouncer-${version}`);
  const control = `Package: pgbouncer\nVersion: ${version}\nArchitecture: ${run("dpkg", ["--print-architecture"])}`;
  const more =
    "Maintainer: none\nDepends: postgresql-common, libevent-2.1-7 (>= 2.1.8), libssl3\nDescription: a pooler\n";
  for (const path of ["DEBIAN", "usr/sbin", "usr/share/doc/pgbouncer"])
    mkdirSync(join(tree, path), { recursive: true, mode: 0o755 });
  writeFileSync(join(tree, "DEBIAN/control"), control + more);
  writeFileSync(join(tree, "usr/share/doc/pgbouncer/copyright"), "the pooler's licence");
  copyFileSync("/usr/sbin/pgbouncer", join(tree, "usr/sbin/pgbouncer"));
  run("dpkg-deb", ["-Znone", "--build", tree]);
  return `${tree}.deb`;
}

before(() => {
  // This machine's Node.js may be one that cannot be packaged, and is large.
  mkdirSync(join(runtime, "bin"), { recursive: true });
  writeFileSync(join(runtime, "bin/node"), `#!/bin/sh\nexec '${process.execPath}' "$@"\n`, { mode: 0o755 });
  writeFileSync(join(runtime, "LICENSE"), "the runtime's licence");
  const env = { ...withCompilerCache, PGDATA: "/builders/data" };
  const options = ["--cluster", "--format=both", "--fast", "--runtime", runtime, "--output", directory];
  options.push("--pgbouncer", pgbouncerPackage("1.26.2-1.pgdg12+1"));
  [deb = "", rpm = "", proxyDeb = "", proxyRpm = ""] = run("scripts/package.sh", options, { env }).split("\n");
  run("dpkg-deb", ["-x", deb, root]);
});

test("the Debian package includes a runtime and all licences, and does not depend on Node.js", () => {
  const field = (name: string) => run("dpkg-deb", ["-f", deb, name]).trim();
  const describe = '. /etc/os-release; echo "$ID$VERSION_ID $VERSION_CODENAME" | sed s/^debian/deb/';
  const [suffix, suite] = run("bash", ["-c", describe]).trim().split(" ");
  assert.deepEqual(
    [field("Package"), field("Version"), field("Built-For-Suite")],
    [`postgresql-${major}-pg-replica`, `${version}-1.${suffix}`, suite],
  );
  assert.match(field("Depends"), new RegExp(`^postgresql-${major}, libc6 \\(>= 2\\.\\d+`));
  assert.doesNotMatch(field("Depends"), /node/);
  for (const line of run("dpkg-deb", ["-c", deb]).trim().split("\n")) {
    assert.match(line, /^(drwxr-xr-x|lrwxrwxrwx|-rw[x-]r-[x-]r-[x-]) root\/root /);
    if (!line.startsWith("d"))
      assert.match(line, new RegExp(`postgresql[/-]${major}`), "versions must not share a file");
  }
  const prefix = join(root, `usr/lib/postgresql/${major}`);
  assert.equal(run(join(prefix, "bin/pg_replica_node"), [join(share, "pg_replica.mjs"), "--version"]).trim(), version);
  for (const path of [
    "lib/pg_replica.so",
    "bin/pg_replica_libpq",
    "bin/pg_replica_supervise",
    "lib/pg_replica_runtime/licences/nodejs/LICENSE",
  ]) {
    assert(existsSync(join(prefix, path)), path);
  }
  const moveFunctions = join(share, "move-functions.sh");
  run("bash", ["-n", moveFunctions]);
  assert(readFileSync(moveFunctions, "utf8").includes(`='/usr/lib/postgresql/${major}/bin'`));
  for (const script of scriptsOf(version)) assert(existsSync(join(share, "../extension", script)), script);
  assert.match(readFileSync(join(root, "usr/share/doc", field("Package"), "copyright"), "utf8"), /^==== commander /m);
});

test("the RPM uses PGDG's names and directories, and does not depend on Node.js", () => {
  const query = (option: string) => run("rpm", ["--dbpath", join(directory, "rpmdb"), "-qp", option, rpm]);
  assert.match(query("--requires"), new RegExp(`^postgresql${major}-server$`, "m"));
  assert.doesNotMatch(query("--requires"), /node/);
  const files = query("--list").split("\n");
  for (const path of [
    "bin/pg_replica_node",
    "lib/pg_replica.so",
    "share/extension/pg_replica.control",
    "share/pg_replica/move-functions.sh",
  ]) {
    assert(files.includes(`/usr/pgsql-${major}/${path}`), path);
  }
});

test("each RPM provides what it requires of itself, and none of its libraries", () => {
  for (const file of [rpm, proxyRpm]) {
    const query = (option: string) => run("rpm", ["--dbpath", join(directory, "rpmdb"), "-qp", option, file]);
    const [own = ""] = /^config\(.*/m.exec(query("--requires")) ?? assert.fail("no configuration file");
    assert(query("--provides").split("\n").includes(own), own);
    assert.doesNotMatch(query("--provides"), /\.so/);
  }
});

test("the packages for an application's host need no server, and share no file with a server's package", () => {
  const query = (option: string) => run("rpm", ["--dbpath", join(directory, "rpmdb"), "-qp", option, proxyRpm]);
  const debFiles = run("dpkg-deb", ["-c", proxyDeb]).replace(/^d.*\n/gm, "");
  assert.equal(basename(proxyDeb).split("_")[0], "pg-replica-proxy");
  for (const [depends, files] of [
    [run("dpkg-deb", ["-f", proxyDeb, "Depends"]), debFiles],
    [query("--requires"), query("--list")],
  ] as const) {
    for (const needed of [/haproxy/, /libpq/]) assert.match(depends, needed);
    assert.doesNotMatch(depends, /postgresql-?\d|node/);
    for (const file of ["bin/pg_replica", "bin/pg_replica_libpq", "lib/pg_replica_runtime/bin/node"])
      assert(files.includes(`/usr/lib/pg_replica-proxy/${file}\n`), file);
    for (const line of files.trim().split("\n")) assert.match(line, /\/pg[_-]replica-proxy/);
  }
});

test("the Debian packages include a current PgBouncer, and the proxy's RPM requires one", () => {
  for (const file of [deb, proxyDeb]) {
    const fields = run("dpkg-deb", ["-f", file, "Depends", "Suggests", "Pgbouncer-Version"]);
    assert.match(fields, /^Depends: .*, libevent-2\.1-7 \(>= 2\.1\.8\), libssl3$/m);
    assert.match(fields, /^Pgbouncer-Version: 1\.26\.2$/m);
    assert.doesNotMatch(fields, /pgbouncer/);
    const files = run("dpkg-deb", ["-c", file]);
    assert.match(files, /^-rwxr-xr-x .*\/lib\/pg_replica_pgbouncer\/pgbouncer$/m);
    assert.match(files, /\/copyright\.pgbouncer$/m);
  }
  const requires = run("rpm", ["--dbpath", join(directory, "rpmdb"), "-qp", "--requires", proxyRpm]);
  assert.match(requires, /^pgbouncer >= 1\.26\.2$/m);

  const refused = (file: string) => spawnSync("scripts/package.sh", ["--pgbouncer", file], { encoding: "utf8" }).stderr;
  assert.match(refused(pgbouncerPackage("1.26.1-1")), /^error: PgBouncer 1\.26\.1-1 in .* is too old/);
  assert.match(refused(deb), /^error: .* is not a Debian package of PgBouncer/);
});

function render(page: string): string {
  const options = ["-man", "-ww", "-Tutf8", "-P-cbou", "-rLL=300n"];
  const { stdout, stderr } = spawnSync("groff", options, { input: page, encoding: "utf8" });
  assert.equal(stderr, "");
  return stdout;
}

test("the manual page has nested commands and examples, but no hidden commands or defaults of the builder", () => {
  const page = render(run("zcat", [join(share, "pg_replica.1.gz")]));
  assert.match(page, /pg_replica config check \[options\]/);
  assert.match(page, /Example: source <\(pg_replica completion bash\)/);
  assert.doesNotMatch(page, /stand-in|builders|Usage:/);
});

test("the manual page displays roff's special characters literally", () => {
  const lines = [".SH not a heading", "'quoted' `text` \\fB ~/a^b --flag"];
  const program = new Command("pg_replica").version("1");
  program.command("example").description("text").addHelpText("after", lines.join("\n"));
  const page = render(manPage(program));
  for (const line of lines) assert(page.includes(line), line);
});

test("the installed command runs in a hook", () => {
  const pgReplica = (environment: NodeJS.ProcessEnv) =>
    spawnSync(join(bindir, "pg_replica"), ["--version"], { encoding: "utf8", env: { ...process.env, ...environment } });
  // Hooks and clone commands get the name of their node.
  const inHook = pgReplica({ PG_REPLICA_NODE: "a" });
  assert.deepEqual([inHook.status, inHook.stderr], [0, ""]);
});

/** Returns systemd's complaints about a unit. The programs and users that it names must exist. */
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

test("the systemd units and the drop-in are valid, and run prepare before each start", () => {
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
    assert.match(text, /^ExecStartPre=.+\/pg_replica"? prepare -D (?:"\$\$PGDATA"|\$\{PGDATA\})/m);
    assert.match(text, /^Restart=always$/m);
    assert.match(text, /^KillMode=process$/m);
  }
  assert.notEqual(
    verify(unit("bad.service", `${whole}\n[Service]\nExecStart=relative\n`)),
    "",
    "an invalid unit is rejected",
  );
});

const instructions =
  /^(FROM|RUN|COPY|WORKDIR|USER|EXPOSE|STOPSIGNAL|ENTRYPOINT|ENV|ARG|CMD|VOLUME|LABEL|HEALTHCHECK)\s/;

test("the Dockerfile pins its base, and runs scripts that exist", () => {
  const text = readFileSync("packaging/container/Dockerfile", "utf8");
  const lines = text.split("\n").filter((line) => line.trim() !== "" && !line.startsWith("#"));
  for (const line of lines) assert.match(line, instructions, line);
  assert.match(lines[0] ?? "", /^ARG BASE=postgres:\d+-\w+$/);
  for (const line of lines.filter((one) => one.startsWith("FROM"))) assert.match(line, /^FROM \$\{BASE\}/, line);
  for (const line of lines.filter((one) => one.startsWith("RUN"))) {
    const script = / \/(\S+\.sh) /.exec(line)?.[1] ?? "";
    accessSync(script.startsWith("src/") ? script.slice(4) : `packaging/container/${basename(script)}`, constants.X_OK);
  }
  assert.match(text, /^ENTRYPOINT \["tini", /m, "an init process reaps orphans");
  for (const script of ["packaging/container/entrypoint.sh", "packaging/hooks/vip"]) run("sh", ["-n", script]);
});

test("the Compose file gives each node a valid environment and its own volume, and one may create the cluster", () => {
  const { services } = parse(readFileSync("packaging/container/compose.yaml", "utf8"), { merge: true });
  const manual = readFileSync("docs/reference/containers.md", "utf8");
  const members = Object.entries<ComposeService>(services).filter(([name]) => !/^(pooler|app(-.+)?)$/.test(name));
  const nodes = members.map(([name, { environment, hostname, volumes, build }]) => {
    assert.equal(hostname, name);
    assert.deepEqual(volumes, [
      { type: "volume", source: name, target: "/var/lib/postgresql/data" },
      "backups:/var/lib/pgbackrest",
    ]);
    assert(existsSync(join("packaging/container", build.context, build.dockerfile)));
    for (const variable of Object.keys(environment)) assert(manual.includes(`| \`${variable}\``), variable);
    return readContainer({ ...environment, PG_REPLICA_NODE_ID: hostname, PGDATA: "/data/node" }, bindir);
  });
  assert.deepEqual(
    nodes.map(({ isFirst, peers }) => [isFirst, peers.length]),
    [
      [true, 2],
      [false, 2],
      [false, 2],
    ],
  );
});

interface ComposeService {
  readonly environment: Record<string, string>;
  readonly hostname: string;
  readonly volumes: unknown[];
  readonly build: { readonly context: string; readonly dockerfile: string };
}
