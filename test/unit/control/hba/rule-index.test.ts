import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { findDrift } from "../../../../src/control/config/drift.js";
import { decidingRules } from "../../../../src/control/hba/clients.js";
import { RuleIndex } from "../../../../src/control/hba/rule-index.js";
import { countingReads, parseRules, patternsFor } from "../../features/proxy/rule-text.js";

test("the candidates include every rule that matches a login, in the order of the file", async () => {
  const fields = [
    "host",
    "all a b c d a,b replication sameuser samerole /^[ab]",
    "all a b c d c,d +staff /^[bc]",
    "all 0.0.0.0/0 10.0.0.0/8 10.0.0.2/32 10.1.0.0/24 10.2.0.0/24 ::1/128 named",
  ];
  const anyRule = fc.tuple(...fields.map((all) => fc.constantFrom(...all.split(" ")))).map((words) => words.join(" "));
  const anyLogin = fc.record({
    user: fc.constantFrom("a", "c", "e"),
    database: fc.constantFrom("a", "c", "e", null),
    address: fc.constantFrom("10.0.0.2", "10.1.0.7", "::1"),
  });
  const property = fc.property(fc.array(anyRule, { minLength: 20, maxLength: 60 }), anyLogin, (lines, login) => {
    const rules = parseRules(lines);
    const patterns = patternsFor(rules, login);
    const client = {
      ...login,
      patterns,
      aliases: ["named"],
      roles: ["staff", "a"],
      sslmode: "disable",
      passwordMethods: [],
    };
    const matches = (rule: (typeof rules)[number]) => decidingRules({ rules: [rule], ssl: false }, client).length > 0;
    const query = { user: login.user, database: login.database ?? "replication", network: login.address };
    assert.deepEqual(new RuleIndex(rules).candidates(query).filter(matches), rules.filter(matches));
  });
  await fc.assert(property, { seed: 20_270_104, numRuns: 300 });
});

test("the work of comparing two nodes' rules grows only linearly with their number", () => {
  const shapes = [
    (at: number) => `host shop${at} shop${at} 10.1.0.0/24`,
    (at: number) => `host shop${at} all 10.1.0.0/24`,
    (at: number) => `host all all 10.1.${at >> 8}.${at & 255}/32`,
  ];
  for (const shape of shapes) {
    const { rules, count } = countingReads(
      parseRules(Array.from({ length: 1000 }, (_, at) => shape(at))).map((rule) => ({ ...rule, isOwn: false })),
    );
    const profile = { parameters: null, exempt: [], identDigest: "", hba: rules };
    const [finding] = findDrift({ ...profile, hba: rules.slice(0, -1) }, profile, "a", true);
    assert.match(
      finding?.problem ?? "",
      /rejects clients that the primary "a" admits with the rule "host .+" \(line 1000\)$/,
    );
    assert(count.reads < 100 * rules.length, `${count.reads} reads`);
  }
});
