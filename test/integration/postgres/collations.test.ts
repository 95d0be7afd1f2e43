// The collation library versions and the architecture that the agent observes, and which libraries the data depends on.
// @postgres 14 18

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { machine } from "node:os";
import { after, before, it } from "node:test";
import { architectureOf } from "../../../src/control/values/architecture.js";
import type { LocalServer } from "../../../src/postgres/types.js";
import { major } from "../../harness/installation.js";
import { waitFor } from "../../harness/wait.js";
import { withLibcCollation } from "../../support/collations.js";
import { ServerGroup } from "./servers.js";

const cluster = new ServerGroup();
let server: Awaited<ReturnType<ServerGroup["primaryNode"]>>;
let local: LocalServer;
before(async () => {
  server = await cluster.primaryNode();
  local = server.local();
});
after(() => cluster.close());

it("a server reports the versions of its collation libraries, whether or not it uses them", async () => {
  const { libc, icu, architecture } = await waitFor("an observation", async () => {
    const { reachable, collations } = await local.observe();
    return reachable && collations;
  });
  assert.equal(`glibc ${libc}`, execFileSync("getconf", ["GNU_LIBC_VERSION"], { encoding: "utf8" }).trim());
  const swedish = "SELECT max(pg_collation_actual_version(oid)) FROM pg_collation WHERE collname = 'sv-x-icu'";
  assert.equal(icu ?? null, await server.value(swedish));
  assert.equal(architecture, major < 18 ? architectureOf(machine()) : undefined);
});

it("a library is in use if an index, a partition key or a database's default collation depends on it", async () => {
  const unused = () => local.findUnusedLibraries?.(["icu", "libc"]);
  assert.deepEqual(await unused(), ["icu", "libc"]);
  for (const [statements, isUsed] of [
    ["CREATE TABLE t (a text COLLATE english, b text UNIQUE)", false],
    ["CREATE TABLE t (a text COLLATE english UNIQUE)", true],
    ["CREATE TABLE t (a text); CREATE INDEX ON t (length(lower(a COLLATE english)))", true],
    ["CREATE TABLE t (a text, n int); CREATE INDEX ON t (n) WHERE a > 'm' COLLATE english", true],
    ["CREATE TABLE t (a text COLLATE english) PARTITION BY RANGE (a)", true],
    ["CREATE TYPE r AS RANGE (subtype = text, collation = english); CREATE TABLE t (a r UNIQUE)", true],
    ["CREATE TYPE r AS (a text COLLATE english); CREATE TABLE t (a r UNIQUE)", true],
  ] as const) {
    await server.query(withLibcCollation(statements));
    assert.deepEqual(await unused(), isUsed ? ["icu"] : ["icu", "libc"], statements);
    await server.query("DROP TABLE t; DROP COLLATION english CASCADE; DROP TYPE IF EXISTS r");
  }
  if (major < 15) return;
  await server.query("CREATE DATABASE icu TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'en' LOCALE 'C'");
  assert.deepEqual(await unused(), ["libc"]);
});
