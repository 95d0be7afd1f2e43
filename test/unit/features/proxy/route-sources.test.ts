import assert from "node:assert/strict";
import { test } from "node:test";
import { RouteSources } from "../../../../src/features/proxy/adapters/route-sources.js";
import type { Inspect } from "../../../../src/postgres/access/types.js";
import { parseRules } from "./rule-text.js";

/** `costly` lists the queries that go through the rules or the members of a group. */
function server() {
  const state = { loadTime: 1, file: 1, catalog: 1, lines: ["host all +staff all"], staff: ["alice"] };
  const costly: string[] = [];
  const answer = (sql: string): unknown[] => {
    if (sql.includes("pg_conf_load_time")) return [{ time: state.loadTime }];
    if (sql.includes("pg_stat_file")) return [{ version: String(state.file) }];
    if (sql.includes("hba_file')")) return [];
    if (sql.includes("xmin")) return [{ version: String(state.catalog) }];
    const isForRules = sql.includes("pg_hba_file_rules");
    costly.push(isForRules ? "rules" : "members");
    if (isForRules) return parseRules(state.lines).map((rule) => ({ ...rule, netmask: null }));
    return state.staff.map((name) => ({ entry: "+staff", name }));
  };
  const sources = new RouteSources((async (sql: string) => answer(sql)) as Inspect);
  const resolved = async () => sources.resolve((await sources.rulesInForce()) ?? assert.fail(), () => []);
  return { state, costly, sources, resolved };
}

test("the rules are resolved again only after a change of the rules or the catalogs", async () => {
  const { state, costly, resolved } = server();
  const first = await resolved();
  assert.deepEqual(costly.splice(0), ["rules", "members"]);
  assert.equal(await resolved(), first);
  assert.deepEqual(costly, []);

  state.loadTime++;
  state.catalog++;
  assert.equal(await resolved(), first, "neither change concerns the rules");

  state.staff = ["alice", "bob"];
  state.catalog++;
  assert.deepEqual((await resolved())[0]?.users, ["alice", "bob"]);

  state.lines = ["host shop +staff all"];
  state.loadTime++;
  assert.deepEqual((await resolved())[0]?.databases, ["shop"]);
});

test("the file is parsed again if it was modified, or on request", async () => {
  const { state, costly, sources } = server();
  const inForce = await sources.rulesInForce();
  assert.equal(await sources.rulesInFile(false), inForce);
  assert.deepEqual(costly, ["rules"]);

  state.lines = ["host included all all"];
  assert.deepEqual((await sources.rulesInFile(true))?.[0]?.databases, ["included"]);
  state.lines = ["host edited all all"];
  state.file++;
  assert.deepEqual((await sources.rulesInFile(false))?.[0]?.databases, ["edited"]);
  assert.equal(await sources.rulesInForce(), inForce);
});
