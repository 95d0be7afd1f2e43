import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import * as v from "valibot";
import { pollSchema } from "../../../../src/features/proxy/agent/report.js";
import { Roster } from "../../../../src/features/proxy/agent/roster.js";
import { routeExpiryMs } from "../../../../src/features/proxy/state/route.js";
import { nodeContext } from "../../agent/fakes.js";
import { steadyCluster } from "../../control/fixtures.js";

const parse = (report: object) => v.parse(pollSchema, { digest: "key", name: "p", ...report });
const withProblems = (problems: object[]) => parse({ checked: { id: 1, problems } }).checked?.problems ?? [];

test("a proxy's text keeps its words, but nothing that a terminal acts on or jsonb rejects", async () => {
  const [{ problem, fix } = assert.fail()] = withProblems([
    { level: "error", problem: "no\0login:\r\n\u001b[2Jé\u009b\u202e", fix: `${"x".repeat(599)}😀` },
  ]);
  assert.deepEqual([problem, fix], ["no login: [2Jé ", `${"x".repeat(599)} `]);
  const anyText = fc
    .array(fc.nat(0xffff), { maxLength: 700, size: "max" })
    .map((units) => String.fromCharCode(...units));
  const property = fc.property(anyText, (text) => {
    const [one = assert.fail()] = withProblems([{ level: "error", problem: text, fix: text }]);
    assert.doesNotMatch(one.problem + one.fix, /[\p{Cc}\p{Cs}]/u);
    assert(one.problem.length <= 600);
  });
  await fc.assert(property, { seed: 1, numRuns: 100 });
});

test("a report has a limited number of problems, and addresses that are no addresses are left out", () => {
  assert.equal(withProblems(Array(100).fill({ level: "error", problem: "p", fix: "f" })).length, 8);
  const addresses = { host: "web", isLocal: false, pooledPort: 6432, poolMode: "transaction" };
  assert.deepEqual(parse({ addresses }).addresses, addresses);
  for (const wrong of [
    { host: "a\0" },
    { host: "a,b" },
    { pooledPort: 1e300 },
    { primaryPort: 0.5 },
    { poolMode: "\n" },
  ])
    assert.equal(parse({ addresses: { ...addresses, ...wrong } }).addresses, undefined, JSON.stringify(wrong));
  const access = { sources: { a: "10.0.0.1" }, admit: [], isLocal: true, hasHaproxy: true, filtersPool: true };
  assert.deepEqual(parse({ access }).access, access);
  const many = Object.fromEntries(Array.from({ length: 65 }, (_, at) => [at, "10.0.0.1"]));
  for (const wrong of [{ sources: { a: "$(id)" } }, { sources: many }, { admit: ["\u001b"] }])
    assert.equal(parse({ access: { ...access, ...wrong } }).access, undefined);
});

test("a proxy that serves other hosts stays listed, at whichever instant it falls silent", () => {
  const addresses = { host: "h", isLocal: false, pooledPort: 6432, poolMode: "transaction" };
  const state = { ...steadyCluster().state, poolerKeys: ["key"] };
  for (const earlyMs of [1, 2, 3]) {
    let nowMs = 0;
    const roster = new Roster({ state: () => state, clock: { ...nodeContext.clock, now: () => nowMs++ } });
    roster.heard(parse({ addresses }), null);
    nowMs = routeExpiryMs - earlyMs;
    assert.equal(roster.proxies().length, 1, `${earlyMs} ms before`);
  }
});
