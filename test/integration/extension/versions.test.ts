// ALTER EXTENSION pg_replica UPDATE from every version, and to a generated future one. Needs a relocatable server.
// @postgres installed
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { copyFileSync, mkdirSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { bindir, pgConfig, temporaryDirectory } from "../../harness/installation.js";
import { currentVersion as current, currentSql, sqlFiles } from "../../support/extension-sql.js";
import { FakeAgentServer } from "./server.js";

/** Each script is named after the version that it leads to. */
const versions = new Set([...sqlFiles.keys()].flatMap((name) => /^.*--(.+)\.sql$/.exec(name)?.[1] ?? []));

/** The text between two others that stand in it. */
function between(text: string, first: string, last: string): string {
  const [from, to] = [text.indexOf(first), text.indexOf(last)];
  assert(from >= 0 && to > from, `"${first}" stands before "${last}" in the script`);
  return text.slice(from, to);
}

/** What changes most often: one more column of a function that a view is made of. By the rules of the documentation. */
function nextVersion(): Record<string, string> {
  const script = currentSql();
  const old = between(script, "CREATE FUNCTION pg_replica.history()", "CREATE FUNCTION pg_replica.failover(");
  const changed = old.replaceAll("description text", "description text, severity text");
  assert.notEqual(changed, old);
  const update = `DROP VIEW pg_replica.events;\nDROP FUNCTION pg_replica.history();\n${changed}
    GRANT EXECUTE ON FUNCTION pg_replica.history() TO pg_monitor;\nGRANT SELECT ON pg_replica.events TO pg_monitor;\n`;
  return {
    "pg_replica--next.sql": script.replace(old, () => changed),
    [`pg_replica--${current}--next.sql`]: `${update}REVOKE ALL ON FUNCTION pg_replica.history() FROM PUBLIC;\n`,
    // Whoever forgets that functions are everybody's until somebody says otherwise.
    "pg_replica--careless.sql": script.replace(old, () => changed),
    [`pg_replica--${current}--careless.sql`]: update,
  };
}

/**
 * An installation of its own with only these scripts of pg_replica, whatever earlier releases have left: PostgreSQL finds its files by where its program lies.
 * @returns the program
 */
function installationWith(root: string, files: Readonly<Record<string, string>>): string {
  const linkAll = (from: string, except?: RegExp) => {
    mkdirSync(join(root, from), { recursive: true });
    for (const name of readdirSync(from))
      if (!except?.test(name)) symlinkSync(join(from, name), join(root, from, name));
  };
  const share = pgConfig("--sharedir");
  linkAll(share, /^extension$/);
  linkAll(join(share, "extension"), /^pg_replica--/);
  for (const [name, text] of Object.entries(files)) writeFileSync(join(root, share, "extension", name), text);
  linkAll(pgConfig("--pkglibdir"));
  const program = join(bindir, "postgres");
  mkdirSync(join(root, bindir), { recursive: true });
  copyFileSync(program, join(root, program));
  return join(root, program);
}

const root = temporaryDirectory();
let server: FakeAgentServer | null = null;

before(async () => {
  server = await FakeAgentServer.create();
  server.program = installationWith(root, { ...Object.fromEntries(sqlFiles), ...nextVersion() });
  await server.start();
  await server.makeWritable();
});
after(async () => {
  await server?.destroy();
  rmSync(root, { recursive: true, force: true });
});

const sorted = (acl: string) => `(SELECT string_agg(item::text, ' ' ORDER BY item::text) FROM unnest(${acl}) AS item)`;
/** Everything that belongs to the extension: definitions, privileges and comments. */
const objectsSql = `
SELECT pg_describe_object(d.classid, d.objid, 0) AS object,
       coalesce(CASE WHEN p.oid IS NOT NULL THEN pg_get_functiondef(p.oid) END,
                CASE WHEN c.relkind = 'v' THEN pg_get_viewdef(c.oid) END,
                (SELECT string_agg(concat_ws(' ', attname, format_type(atttypid, atttypmod), attnotnull), ', ' ORDER BY attnum)
                   FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped)) AS definition,
       (SELECT string_agg(pg_get_constraintdef(oid), ', ' ORDER BY conname) FROM pg_constraint WHERE conrelid = c.oid) AS rules,
       concat_ws('; ', ${sorted("p.proacl")}, ${sorted("c.relacl")}, ${sorted("n.nspacl")}) AS privileges,
       ${sorted("i.initprivs")} AS initial_privileges,
       obj_description(d.objid, d.classid::regclass::text) AS comment
  FROM pg_depend AS d
  LEFT JOIN pg_proc AS p ON d.classid = 'pg_proc'::regclass AND p.oid = d.objid
  LEFT JOIN pg_class AS c ON d.classid = 'pg_class'::regclass AND c.oid = d.objid
  LEFT JOIN pg_namespace AS n ON d.classid = 'pg_namespace'::regclass AND n.oid = d.objid
  LEFT JOIN pg_init_privs AS i ON i.classoid = d.classid AND i.objoid = d.objid AND i.objsubid = 0
 WHERE d.refclassid = 'pg_extension'::regclass AND d.deptype = 'e'
   AND d.refobjid = (SELECT oid FROM pg_extension WHERE extname = 'pg_replica')
 ORDER BY 1`;

interface Described {
  readonly object: string;
}

/** What is there after these statements, in a database that has never had the extension. */
async function objectsAfter(...statements: readonly string[]): Promise<Described[]> {
  assert(server !== null);
  await server.value("CREATE DATABASE versions TEMPLATE template0");
  const client = await server.connect({ database: "versions" });
  try {
    for (const statement of statements) await client.query(statement);
    return (await client.query<Described>(objectsSql)).rows;
  } finally {
    await client.end();
    await server.value("DROP DATABASE versions");
  }
}

const fresh = (version: string) => objectsAfter(`CREATE EXTENSION pg_replica VERSION '${version}'`);
const updated = (from: string, to: string) =>
  objectsAfter(`CREATE EXTENSION pg_replica VERSION '${from}'`, `ALTER EXTENSION pg_replica UPDATE TO '${to}'`);

test("every version updates to the current and the next one, with the same result as a fresh installation", async () => {
  assert(versions.has(current), `there is a script of version ${current}`);
  const targets = [current, "next"];
  for (const to of targets) {
    const wanted = await fresh(to);
    assert(wanted.length > 15, "there is something to compare");
    for (const from of versions) assert.deepEqual(await updated(from, to), wanted, `${from} to ${to}`);
  }
});

test("0.4.0 to 0.7.0 are created through updates, and have the objects of 0.3.0 as they did when released", async () => {
  const wanted = await fresh("0.3.0");
  for (const version of ["0.4.0", "0.5.0", "0.6.0", "0.7.0"]) assert.deepEqual(await fresh(version), wanted, version);
});

test("the update from 0.1.0 keeps users' grants and views", async () => {
  const objects = await objectsAfter(
    "CREATE EXTENSION pg_replica VERSION '0.1.0'",
    "GRANT EXECUTE ON FUNCTION pg_replica.members() TO pg_signal_backend",
    "CREATE VIEW public.overview AS SELECT m.*, s.leader FROM pg_replica.members() m, pg_replica.status() s",
    "ALTER EXTENSION pg_replica UPDATE",
    "SELECT 'public.overview'::regclass",
  );
  assert.match(
    JSON.stringify(objects.find(({ object }) => object === "function pg_replica.members()")),
    /pg_signal_backend=X/,
  );
});

test("the comparison detects a privilege that an update leaves behind", async () => {
  const wanted = await fresh("careless");
  const found = await updated(current, "careless");
  const differing = found.filter((object, index) => JSON.stringify(object) !== JSON.stringify(wanted[index]));
  assert.deepEqual(
    differing.map(({ object }) => object),
    ["function pg_replica.history()"],
  );
});

/** What was released is in databases: each of its scripts stays as its checksum says, and leads to the next version. */
function releaseProblems(changelog: string, files: ReadonlyMap<string, string>): string[] {
  const released = [...changelog.matchAll(/^## (\d\S*)$/gm)].map(([, version]) => version ?? "");
  const frozen = new Map(
    (files.get("released.sha256") ?? "").split("\n").map((line) => [line.split("  ")[1] ?? "", line.split("  ")[0]]),
  );
  const missing = [...files.keys()]
    .filter((name) => released.some((version) => name.endsWith(`--${version}.sql`)))
    .filter((name) => !frozen.has(name))
    .map((name) => `${name} was released and is not in released.sha256`);
  const absent = released
    .filter((version) => ![...files.keys()].some((name) => name.endsWith(`--${version}.sql`)))
    .map((version) => `${version} was released and has no script`);
  const changed = [...frozen]
    .filter(([name]) => name !== "")
    .filter(
      ([name, sum]) =>
        createHash("sha256")
          .update(files.get(name) ?? "")
          .digest("hex") !== sum,
    )
    .map(([name]) => `${name} was changed after its release`);
  return [...absent, ...missing, ...changed];
}

test("released scripts are unchanged", () => {
  assert.deepEqual(releaseProblems(readFileSync("CHANGELOG.md", "utf8"), sqlFiles), []);
  const changelog = "# Changelog\n\n## 2 (unreleased)\n\n## 1.2\n\n## 1.1\n\n## 1.0\n";
  const sum = createHash("sha256").update("SELECT 1;").digest("hex");
  const files = new Map([
    ["pg_replica--1.0.sql", "SELECT 2;"],
    ["pg_replica--1.0--1.1.sql", ""],
    ["pg_replica--1.1--2.sql", ""],
    ["released.sha256", `${sum}  pg_replica--1.0.sql\n`],
  ]);
  assert.deepEqual(releaseProblems(changelog, files), [
    "1.2 was released and has no script",
    "pg_replica--1.0--1.1.sql was released and is not in released.sha256",
    "pg_replica--1.0.sql was changed after its release",
  ]);
});
