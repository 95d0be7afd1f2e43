// Publishes small packages with scripts/release.sh, and reads them with apt. The drills run its build.
import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import {
  appendFileSync,
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { after, before, test } from "node:test";
import { createKey } from "../../drills/packages/repository.js";

const directory = mkdtempSync(join(tmpdir(), "pgr-release-"));
after(() => rmSync(directory, { recursive: true, force: true }));

const folder = join(directory, "the folder");
const key = join(directory, "secret.asc");
const baseUrl = "https://example.org/pg_replica";
const architecture = execFileSync("dpkg", ["--print-architecture"], { encoding: "utf8" }).trim();

function write(name: string, ...lines: string[]): string {
  const path = join(directory, name);
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, `${lines.join("\n")}\n`);
  return path;
}

/** Without a suite, the package is like those of release 0.7.0. */
function deb(name: string, version: string, { node = "24.22.1", suite = "" } = {}): string {
  const fields = [
    `Package: ${name}`,
    `Version: ${version}`,
    `Architecture: ${architecture}`,
    `Nodejs-Version: ${node}`,
    ...(suite ? [`Built-For-Suite: ${suite}`] : []),
  ];
  write("package/DEBIAN/control", ...fields, "Maintainer: test", "Description: test");
  const file = join(mkdtempSync(join(directory, "deb-")), "package.deb");
  execFileSync("dpkg-deb", ["--nocheck", "-Znone", "--build", join(directory, "package"), file], { stdio: "ignore" });
  return file;
}

/** Returns an environment in which apt has only this source, and leaves the machine's own files alone. */
function privateApt(source: string, ...settings: string[]): NodeJS.ProcessEnv {
  const root = mkdtempSync(join(directory, "apt-"));
  for (const path of ["etc/apt/sources.list.d", "var/lib/apt/lists/partial", "var/cache/apt/archives/partial"])
    mkdirSync(join(root, path), { recursive: true });
  writeFileSync(join(root, "etc/apt/sources.list.d/test.sources"), source);
  writeFileSync(join(root, "apt.conf"), [`Dir "${root}";`, 'APT::Sandbox::User "root";', ...settings, ""].join("\n"));
  const env = { ...process.env, APT_CONFIG: join(root, "apt.conf"), LC_ALL: "C" };
  execFileSync("apt-get", ["update", "--error-on=any"], { env, stdio: "pipe" });
  return env;
}

/** An unsigned stand-in for Debian's mirror, with a version of Node.js for each suite. */
function debianWith(nodes: Readonly<Record<string, string>>): NodeJS.ProcessEnv {
  const mirror = mkdtempSync(join(directory, "debian-"));
  for (const [suite, node] of Object.entries({ stable: "20.19.2", ...nodes })) {
    const dists = join(mirror, "dists", suite);
    mkdirSync(join(dists, `main/binary-${architecture}`), { recursive: true });
    const index = `Package: nodejs\nVersion: ${node}+dfsg+~cs24.19.2-1\nArchitecture: ${architecture}\n`;
    writeFileSync(join(dists, `main/binary-${architecture}/Packages`), index);
    const release = execFileSync("apt-ftparchive", ["-o", "APT::FTPArchive::Release::Label=Debian", "release", dists]);
    writeFileSync(join(dists, "Release"), release);
  }
  const source = `Types: deb\nURIs: file:${mirror}\nSuites: stable\nComponents: main\n`;
  return privateApt(source, 'Acquire::AllowInsecureRepositories "true";');
}

/** Later options replace earlier ones. */
function release(args: readonly string[], env = process.env) {
  const common = ["--key", key, "--base-url", `${baseUrl}/`, "--output", folder];
  return spawnSync("scripts/release.sh", ["--no-build", ...common, ...args], { encoding: "utf8", env });
}

function publish(...files: string[]): void {
  const { status, stderr } = release(["--skip-node-check", ...files]);
  assert.equal(status, 0, stderr);
}

const contentsOf = (path: string) =>
  execFileSync("sh", ["-c", "find . | sort; find . -type f | sort | xargs -r md5sum"], { cwd: path, encoding: "utf8" });

function expectRefusal(args: readonly string[], expected: RegExp, env?: NodeJS.ProcessEnv): void {
  const contents = contentsOf(folder);
  const { status, stderr } = release(args, env);
  assert.match(stderr, expected);
  assert.equal(status, 1);
  assert.equal(contentsOf(folder), contents);
}

/** Lists a package's versions as apt sees them with the published sources file, the preferred one first. */
function offered(suite: string, name: string): string[] {
  const source = readFileSync(join(folder, `apt/${suite}.sources`), "utf8");
  const env = privateApt(source.replace(`URIs: ${baseUrl}/`, `URIs: file:${encodeURI(folder)}/`));
  return execFileSync("apt-cache", ["madison", name], { env, encoding: "utf8" }).match(/\S+-1[.~]\S+(?= \|)/g) ?? [];
}

before(async () => {
  await createKey(key);
  write("the folder/CNAME", "example.org");
  publish(deb("pg-replica-proxy", "0.7.0-1.deb12"), deb("pg-replica-proxy", "0.7.0-1.deb13"));
});

test("a second release keeps the earlier packages, and Debian 13 prefers its own builds to those of Debian 12", () => {
  publish(deb("pg-replica-proxy", "0.7.1-1.deb12"), deb("pg-replica-proxy", "0.7.1-1.deb13"));
  assert.deepEqual(offered("bookworm", "pg-replica-proxy"), ["0.7.1-1.deb12", "0.7.0-1.deb12"]);
  assert.deepEqual(offered("trixie", "pg-replica-proxy").slice(0, 2), ["0.7.1-1.deb13", "0.7.1-1.deb12"]);
  assert(existsSync(join(folder, "CNAME")), "other files stay");
  assert(readFileSync(join(folder, "index.html"), "utf8").includes(` ${baseUrl}/apt/trixie.sources\n`));
  const checked = execFileSync("sha256sum", ["--check", "SHA256SUMS"], { cwd: folder, encoding: "utf8" });
  assert.equal(checked.match(/\.deb: OK/g)?.length, 4);
});

test("any suite gets any version of PostgreSQL, and inherits only from earlier releases of its distribution", () => {
  const builds = { jammy: "0.7.1-1.ubuntu22.04", noble: "0.7.1-1.ubuntu24.04", forky: "0.7.1-1~forky" };
  const name = "postgresql-13-pg-replica";
  publish(...Object.entries(builds).map(([suite, version]) => deb(name, version, { suite })));
  assert.deepEqual(offered("noble", name), [builds.noble, builds.jammy]);
  assert.deepEqual(offered("jammy", name), [builds.jammy]);
  assert.deepEqual(offered("forky", name), [builds.forky]);
  assert.deepEqual([offered("trixie", name), offered("noble", "pg-replica-proxy")], [[], []]);
  assert.match(readFileSync(join(folder, "index.html"), "utf8"), /<h2>Ubuntu 24\.04: noble<\/h2>/);
});

test("the folder keeps the paths of release 0.7.0, which users' machines and scripts fetch", () => {
  const suitePaths = Object.entries({ bookworm: "deb12", trixie: "deb13" }).flatMap(([suite, suffix]) => [
    `apt/${suite}.sources`,
    `apt/dists/${suite}/InRelease`,
    `apt/dists/${suite}/main/binary-${architecture}/Packages`,
    `apt/pool/${suite}/pg-replica-proxy_0.7.0-1.${suffix}_${architecture}.deb`,
  ]);
  const paths = ["index.html", "pg_replica.asc", "pg_replica-ansible.tar.gz", "SHA256SUMS", "SHA256SUMS.asc"];
  const missing = [...paths, ...suitePaths].filter((path) => !existsSync(join(folder, path)));
  assert.deepEqual(missing, []);
  // apt refuses to update from a repository whose origin or label has changed.
  for (const suite of ["bookworm", "trixie"]) {
    const index = readFileSync(join(folder, `apt/dists/${suite}/InRelease`), "utf8");
    for (const field of ["Origin", "Label"]) assert.match(index, new RegExp(`^${field}: pg_replica$`, "m"));
  }
});

test("the folder has the Ansible role, whose example has the base URL and the key", () => {
  const archive = join(folder, "pg_replica-ansible.tar.gz");
  const unpack = (name: string) => execFileSync("tar", ["-xOf", archive, `pg_replica-ansible/${name}`]);
  assert(unpack("inventory.yml").includes(`pg_replica_repository_url: ${baseUrl}\n`));
  assert(!unpack("inventory.yml").includes("pg_replica_package_directory"));
  assert.deepEqual(unpack("pg_replica.asc"), readFileSync(join(folder, "pg_replica.asc")));
  for (const name of ["playbook.yml", "roles/pg_replica/tasks/main.yml"])
    assert.deepEqual(unpack(name), readFileSync(`packaging/ansible/${name}`));
});

test("a release that is refused says why, and leaves the folder as it was", async () => {
  const otherKey = join(directory, "other.asc");
  await createKey(otherKey, "two words");
  const next = deb("pg-replica-proxy", "0.8.0-1.deb12");
  const cases: ReadonlyArray<readonly [string[], RegExp]> = [
    [["--base-url", "example.org"], /invalid base URL/],
    [["--base-url", "https://user:secret@example.org"], /invalid base URL/],
    [["--suite", "../sid"], /invalid suite/],
    [["--pg", "12"], /version "12" is not supported/],
    [["--key", write("notes", "text")], /is not a GnuPG key/],
    [["--key", join(folder, "pg_replica.asc")], /there is no secret key/],
    [["--key", otherKey, "--passphrase-file", write("wrong", "one")], /could not sign with key/],
    [["--key", otherKey, "--passphrase-file", write("right", "two words")], /were not signed with key/],
    [[deb("pg-replica-proxy", "0.8.0-1")], /not built for a repository\nhint: .*package\.sh/],
    [[deb("pg-replica-proxy", "0.8.0-1", { suite: "../up" })], /not built for a repository/],
    [[deb("pg-replica-proxy", "0.7.0-1.deb12")], /0\.7\.0-1\.deb12 is not newer than/],
    // This fails after the first copy has been added.
    [[next, next], /is not newer than 0\.8\.0-1\.deb12/],
  ];
  for (const [args, expected] of cases) expectRefusal(["--skip-node-check", ...args], expected);
});

test("a release signs no package that was changed in the folder, and replaces no files of another owner", () => {
  const copy = join(directory, "copy");
  cpSync(folder, copy, { recursive: true });
  appendFileSync(join(copy, `apt/pool/trixie/pg-replica-proxy_0.7.0-1.deb13_${architecture}.deb`), "more");
  assert.match(release(["--output", copy]).stderr, /changed or removed.*\napt\/pool\/trixie\/\S+0\.7\.0\S+\nhint/);

  const page = write("site/index.html", "mine");
  assert.match(release(["--output", dirname(page)]).stderr, /its "index.html" would be replaced/);
  assert.match(release(["--output", join(directory, "new")]).stderr, /has no release/);
  assert.deepEqual([readFileSync(page, "utf8"), existsSync(join(directory, "new"))], ["mine\n", false]);
});

test("a release warns of a Node.js that is older than Debian's, or if Debian cannot be asked", () => {
  let revision = 0;
  const warningsFor = (nodes: readonly string[], debian: NodeJS.ProcessEnv) => {
    const files = nodes.map((node) => deb("postgresql-15-pg-replica", `0.7.0-${++revision}.deb12`, { node }));
    const { status, stderr } = release(files, debian);
    assert.equal(status, 0, stderr);
    return stderr.match(/^warning: .*\nhint: .*/gm)?.join("\n") ?? "";
  };
  const warnings = warningsFor(["24.21.0", "22.30.0"], debianWith({ testing: "24.21.0", sid: "24.22.1" }));
  assert.match(warnings, /24\.21\.0 is older than Debian's 24\.22\.1.*\nhint: .*node\.sha256/);
  assert.match(warnings, /22\.30\.0 is older than Debian's 24\./);
  assert.match(warningsFor(["24.22.1"], debianWith({})), /could not find out/);
  assert.match(warningsFor(["26.15.1"], debianWith({ testing: "24.21.0", sid: "24.22.1" })), /only earlier major/);
  assert.equal(warningsFor(["24.22.1"], debianWith({ testing: "24.22.1", sid: "26.1.0" })), "");
});

test("the strict audit passes only if the registry has audited the packages and found nothing serious", () => {
  const programs = mkdtempSync(join(directory, "npm-"));
  const npm = execFileSync("sh", ["-c", "command -v npm"], { encoding: "utf8" }).trim();
  const standIn = `#!/bin/sh\n[ "$1" = audit ] || exec ${npm} "$@"\necho "$ANSWER"\n`;
  writeFileSync(join(programs, "npm"), standIn, { mode: 0o755 });
  const debian = debianWith({ testing: "20.0.0", sid: "20.0.0" });
  const audit = (answer: object, ...args: string[]) => {
    const env = { ...debian, PATH: `${programs}:${debian.PATH}`, ANSWER: JSON.stringify(answer) };
    const { status, stdout, stderr } = spawnSync("scripts/audit.sh", args, { encoding: "utf8", env });
    return `${stdout}${stderr}status ${status}`;
  };
  const found = (high: number) => ({ metadata: { vulnerabilities: { total: high, critical: 0, high } } });
  assert.match(audit({ message: "404" }, "--strict"), /error: the packages were not audited\nhint: .*\nstatus 1$/);
  assert.match(audit({ message: "404" }), /not audited: the registry does not answer\nstatus 0$/);
  assert.match(audit(found(1), "--strict"), /high 1\).*status 1$/s);
  assert.match(audit(found(0), "--strict"), /high 0\).*warning: .*only earlier major.*status 0$/s);
  assert.match(audit(found(0), "--stict"), /error: unknown argument "--stict".*status 1$/s);
});

test("the strict audit fails if Debian has a newer Node.js, or cannot be asked", () => {
  for (const [nodes, expected] of [
    [{ testing: "98.1.0", sid: "99.1.0" }, /error: Node\.js \S+ is older than Debian's 98\.1\.0/],
    [{}, /error: could not find out/],
  ] as const) {
    const { status, stderr } = spawnSync("scripts/audit.sh", ["--strict"], {
      encoding: "utf8",
      env: debianWith(nodes),
    });
    assert.match(stderr, expected);
    assert.equal(status, 1);
  }
});
