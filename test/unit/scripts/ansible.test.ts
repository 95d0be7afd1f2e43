// Checks the Ansible role without machines. test/drills/packages/ansible.test.ts runs it.
// @tier release
import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { chmodSync, cpSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { after, test } from "node:test";
import { parse } from "yaml";
import { whyTooOld } from "../../../src/features/backups/tasks/pgbackrest.js";
import { isSameCluster } from "../../../src/features/proxy/cli/setup/token.js";
import { fileVersions } from "../../../src/postgres/formats/versions.js";

const home = mkdtempSync(join(tmpdir(), "pgr-"));
after(() => rmSync(home, { recursive: true }));

const read = (file: string) => parse(readFileSync(`packaging/ansible/roles/pg_replica/${file}`, "utf8"));

function run(program: string, ...args: string[]): { readonly status: number | null; readonly output: string } {
  const collections = execFileSync("scripts/test-tools/ansible.sh", ["--where"], { encoding: "utf8" }).trim();
  const env = {
    PATH: process.env.PATH,
    HOME: home,
    LANG: "C.UTF-8",
    ANSIBLE_COLLECTIONS_PATH: collections,
    // ansible-lint imports the role's modules, whose directory goes into the packages.
    PYTHONDONTWRITEBYTECODE: "1",
  };
  const { status, stdout, stderr, error } = spawnSync(program, args, {
    cwd: "packaging/ansible",
    env,
    encoding: "utf8",
  });
  return { status, output: error?.message ?? stdout + stderr };
}

function expectSuccess(program: string, ...args: string[]): void {
  const { status, output } = run(program, ...args);
  assert.equal(status, 0, output);
}

/** Runs tasks on this machine, with the role's variables. */
function runTasks(tasks: readonly object[], ...options: string[]): void {
  const variables = resolve("packaging/ansible/roles/pg_replica/vars/main.yml");
  const playbook = join(home, "playbook.json");
  writeFileSync(
    playbook,
    JSON.stringify([{ hosts: "localhost", gather_facts: false, vars_files: [variables], tasks }]),
  );
  expectSuccess("ansible-playbook", playbook, ...options);
}

test("the role and the example pass ansible-lint", () => expectSuccess("ansible-lint", "--offline", "--strict"));

test("the example playbook passes a syntax check with its inventory", () =>
  expectSuccess("ansible-playbook", "--syntax-check", "-i", "inventory.yml", "playbook.yml"));

test("the role takes a proxy for another cluster's when proxy setup does", () => {
  const proxyNodes = ["a", "b", "c"];
  const clusterAt = (key: string, hosts: string[]) => ({ key, agents: hosts.map((host) => `http://${host}:8008`) });
  const tasks = ["abc", "abx", "axy", "xyz", "a", "abxyz"].map(([...hosts]) => ({
    assert: {
      that: `pg_replica_serves_other != ${isSameCluster(clusterAt("new", hosts), clusterAt("old", proxyNodes))}`,
    },
    vars: {
      pg_replica_machine: { has_proxy: true, proxy_nodes: proxyNodes },
      pg_replica_answers: hosts.map(() => ({ hosts })),
    },
  }));
  runTasks(tasks);
});

test("the role needs the versions of pgBackRest that backups need, and those that the proxy's package depends on", () => {
  const needs = (major: number, repo: string, oldest: string | undefined) => ({
    assert: { that: `pg_replica_pgbackrest_need.oldest == "${oldest}"` },
    vars: { pg_replica_postgres_version: major, pg_replica_backup_repo: repo },
  });
  const oldestFor = (major: number) => /needs (\S+)/.exec(whyTooOld("0", major) ?? "")?.[1];
  const tasks = [
    ...fileVersions.map(({ major }) => needs(major, "/mnt/backups", oldestFor(major))),
    needs(15, "sftp://backup@vault/srv", "2.48"),
    needs(17, "sftp://backup@vault/srv", oldestFor(17)),
  ];
  runTasks(tasks);
  const depends = /^Depends: .*/m.exec(readFileSync("packaging/debian/proxy.control", "utf8"))?.[0] ?? "";
  for (const [name, oldest] of Object.entries(read("vars/main.yml").pg_replica_oldest_for_proxy))
    assert(depends.includes(`${name} (>= ${oldest})`), name);
});

test("the role builds no cluster for a remote repository until encryption is chosen or declined", () => {
  const check = read("tasks/main.yml").find(({ name }: { name: string }) => name.includes("backups are encrypted"));
  const remote = { ...read("defaults/main.yml"), pg_replica_backup_repo: "s3://b/p", pg_replica_founder: "db1" };
  const cases = [
    [{}, true],
    [{ pg_replica_backup_passphrase: "secret" }, false],
    [{ pg_replica_backup_secrets: "repo1-cipher-pass=secret" }, false],
    [{ pg_replica_backup_options: ["--no-encryption"] }, false],
    [{ pg_replica_backup_repo: "/mnt/backups" }, false],
    // The cluster exists, and may use the repository already.
    [{ pg_replica_founder: "" }, false],
  ] as const;
  runTasks(
    cases.flatMap(([vars, isRefused]) => [
      { ...check, vars: { ...remote, ...vars }, register: "result", ignore_errors: true },
      { assert: { that: `(result is failed) == ${isRefused}` } },
    ]),
  );
});

test("the example's first play ends the run if one application's host has an old HAProxy, but not if a host is down", () => {
  const directory = mkdtempSync(join(home, "check-"));
  cpSync("packaging/ansible/roles", join(directory, "roles"), { recursive: true });
  const standIns = { "apt-cache": 'echo "  Candidate: $VERSION"', "apt-get": "true", ssh: "exit 255" };
  for (const [name, script] of Object.entries(standIns))
    writeFileSync(join(directory, name), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
  const [check] = parse(readFileSync("packaging/ansible/playbook.yml", "utf8"));
  const plays = [
    { ...check, become: false, environment: { PATH: `${directory}:/usr/bin`, VERSION: "{{ version }}" } },
    { hosts: "localhost", gather_facts: false, tasks: [{ debug: { msg: "building the cluster" } }] },
  ];
  writeFileSync(join(directory, "playbook.json"), JSON.stringify(plays));
  const playOn = (hosts: object) => {
    writeFileSync(join(directory, "inventory.json"), JSON.stringify({ pg_replica_proxies: { hosts } }));
    return run("ansible-playbook", "-i", join(directory, "inventory.json"), join(directory, "playbook.json")).output;
  };
  const offering = (version: string) => ({
    version,
    ansible_connection: "local",
    ansible_python_interpreter: "/usr/bin/python3",
  });
  const down = { version: "", ansible_ssh_executable: join(directory, "ssh") };
  assert.match(playOn({ down, current: offering("1:2.10.1-1") }), /building the cluster/);
  const refused = playOn({ old: offering("2.4.24-0ubuntu1"), current: offering("2.6.12-1") });
  assert.match(refused, /apt offers haproxy 2\.4\.24, but a proxy needs 2\.6 or later/);
  assert.match(refused, /^current .* failed=0/m);
  assert.doesNotMatch(refused, /building the cluster/);
});

test("the role gives its query only to an exporter whose own query fails on a standby", () => {
  const versions = {
    "0.10.1": true,
    "0.11.1": true,
    "0.15.0": true,
    "0.16.0": false,
    "0.20.1+ds": false,
    "1.0.0": false,
  };
  runTasks(
    Object.entries(versions).map(([stdout, needsQuery]) => ({
      assert: { that: `pg_replica_exporter_needs_query == ${needsQuery}` },
      vars: { pg_replica_exporter_version: { stdout } },
    })),
  );
});

const skip = process.getuid?.() !== 0 && "NOT TESTED: this test must run as root";
const named = (tasks: ReadonlyArray<{ name: string }>, start: string) =>
  tasks.find(({ name }) => name.startsWith(start));

/** Runs a script as postgres in a new directory of that user, beside a directory "roots" that has a private file. */
function prepareAsPostgres(script: string): string {
  chmodSync(home, 0o755);
  const base = mkdtempSync(join(home, "links-"));
  const prepare = `chmod 755 .; install -d -o postgres own; mkdir roots; (umask 077; echo secret >roots/file)
    cd own; runuser -u postgres -- sh -ec "$0"`;
  execFileSync("sh", ["-ec", prepare, script], { cwd: base });
  return base;
}

test("the role edits pg_hba.conf once, and with the rights of postgres", { skip }, () => {
  const rules = "local all all reject\nlocal all all peer\n";
  const base = prepareAsPostgres(`printf '${rules}' >real; ln -s real hba; ln -s ../roots/file replaced`);
  cpSync("packaging/ansible/roles/pg_replica/files", join(home, "files"), { recursive: true });
  const admit = (file: string, expected: string) => [
    {
      ...named(read("tasks/exporter.yml"), "Admit the exporter"),
      vars: { pg_replica_hba_file: { stdout: join(base, "own", file) } },
      ignore_errors: true,
    },
    { assert: { that: `pg_replica_exporter_rule is ${expected}` } },
  ];
  runTasks(admit("hba", "changed"), "--check");
  runTasks([...admit("hba", "changed"), ...admit("hba", "not changed"), ...admit("replaced", "failed")]);
  const admitted = "local all all reject\nlocal postgres prometheus peer\nlocal all all peer\n";
  assert.equal(readFileSync(join(base, "own/real"), "utf8"), admitted);
  assert.equal(readFileSync(join(base, "roots/file"), "utf8"), "secret\n");
});

test("the example gives postgres a directory for backups, unless postgres has chosen it with a link", { skip }, () => {
  const base = prepareAsPostgres("ln -s ../roots chosen");
  execFileSync("sh", ["-ec", "mkdir own/mounted volume; ln -s volume linked"], { cwd: base });
  const plays = parse(readFileSync("packaging/ansible/playbook.yml", "utf8"));
  const { block } = plays.flatMap((play: { pre_tasks?: object[] }) => play.pre_tasks ?? [])[0];
  const directories = ["own/chosen", "own/mounted", "linked"].map((name) => join(base, name));
  runTasks(
    directories.map((pg_replica_backup_repo) => ({
      block: [named(block, "Look at"), named(block, "Give that directory")],
      vars: { pg_replica_backup_repo },
      ignore_errors: true,
    })),
  );
  assert.deepEqual(
    directories.map((path) => statSync(path).uid === 0),
    [true, false, false],
  );
});

test("the role reads a proxy's files with the rights of postgres", { skip }, () => {
  const base = prepareAsPostgres(`echo '{"agents": ["http://a:8008"]}' >follow.json; touch proxy.json
    mkdir replaced; touch replaced/proxy.json; ln -s ../../roots/file replaced/follow.json`);
  writeFileSync(join(base, "roots/file"), '{"agents": []}');
  const module = resolve("packaging/ansible/roles/pg_replica/library/pg_replica_info.py");
  cpSync(module, join(home, "library/pg_replica_info.py"));
  const inspect = (name: string, that: string) => [
    { pg_replica_info: { proxy_options: [`--directory=${base}/${name}`] }, register: "found", ignore_errors: true },
    { assert: { that } },
  ];
  runTasks([
    ...inspect("own", "found.proxy_nodes == ['a']"),
    ...inspect("own/replaced", "'Permission denied' in found.msg"),
  ]);
});

test("the role's and the example's superuser sessions search only pg_catalog", () => {
  type Step = { become_user?: string; environment?: object };
  const plays: Step[] = parse(readFileSync("packaging/ansible/playbook.yml", "utf8"));
  const tasks: Step[] = read("tasks/exporter.yml");
  const sessions = [
    ...plays.filter((play) => play.become_user === "postgres"),
    ...tasks.filter((task) => JSON.stringify(task).includes("pg_replica_psql")),
  ];
  assert.notEqual(sessions.length, 0);
  for (const { environment } of sessions) assert.deepEqual(environment, { PGOPTIONS: "-c search_path=pg_catalog" });
});

test("the manual lists every variable, and the specification has the role's defaults", () => {
  const { main, proxy } = read("meta/argument_specs.yml").argument_specs;
  const options = Object.entries<{ default?: unknown }>({ ...main.options, ...proxy.options });
  const documented = readFileSync("docs/setup/ansible.md", "utf8").match(/(?<=^\| `)pg_replica_\w+/gm) ?? [];
  assert.deepEqual(documented.toSorted(), options.map(([name]) => name).sort());
  const defaults = options.flatMap(([name, option]) => ("default" in option ? [[name, option.default]] : []));
  assert.deepEqual(read("defaults/main.yml"), Object.fromEntries(defaults));
});

test("an inventory for release 0.7.0 still fits: each variable keeps its type, and no other is required", () => {
  const shared = { repository_url: "str", repository_key: "path", version: "str", nodes_group: "str" };
  const released = {
    main: {
      ...shared,
      postgres_version: "int",
      node_packages: "list",
      setup_options: "list",
      first_node_options: "list",
      config: "dict",
      restart: "bool",
      backup_repo: "str",
      backup_options: "list",
      backup_passphrase: "str",
      backup_secrets: "str",
    },
    proxy: { ...shared, proxy_token_options: "list", proxy_options: "list" },
  };
  const required = ["pg_replica_postgres_version"];
  const specs = read("meta/argument_specs.yml").argument_specs;
  for (const [entryPoint, types] of Object.entries(released)) {
    const options: Record<string, { type: string; required?: boolean }> = specs[entryPoint].options;
    for (const [name, type] of Object.entries(types))
      assert.equal(options[`pg_replica_${name}`]?.type, type, `pg_replica_${name} of ${entryPoint}`);
    const newlyRequired = Object.keys(options).filter((name) => options[name]?.required && !required.includes(name));
    assert.deepEqual(newlyRequired, []);
  }
});
