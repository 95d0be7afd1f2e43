import assert from "node:assert/strict";
import { test } from "node:test";
import { withLookupRules } from "../../../../src/features/proxy/state/rules.js";

const lookup = { role: "lookup", entries: ["app", "my app", "+readers"] };
const generatedFor = (rule: string) =>
  withLookupRules({ postgresql: { pg_hba: [rule] } }, [lookup]).postgresql?.pg_hba?.[1];

test("a lookup role is admitted only to the databases and from the addresses of its pooler's roles", () => {
  for (const [rule, expected] of [
    ["host all app 10.0.0.1/32 scram-sha-256", "host all lookup 10.0.0.1/32 scram-sha-256"],
    ['hostssl "a b",c other, "my app" samenet md5', 'hostssl "a b",c lookup samenet scram-sha-256'],
    ["host all +readers 10.0.0.0 255.0.0.0 trust", "host all lookup 10.0.0.0 255.0.0.0 scram-sha-256"],
    ["hostssl all app all md5 clientcert=verify-ca", "hostssl all lookup all scram-sha-256 clientcert=verify-ca"],
    ['"host" "a#b" app ::1 ffff:: "md5"#x', 'host "a#b" lookup ::1 ffff:: scram-sha-256'],
    ['host "x,sameuser" app all md5', 'host "x,sameuser" lookup all scram-sha-256'],
    ['host all "+readers" all md5'],
    ["host app other all md5"],
    ["host all application all md5"],
    ["host all app all reject"],
    ["host all app :: :: reject"],
    ["host sameuser app all md5"],
    ["host replication app all md5"],
    ["local all app md5"],
  ] as const)
    assert.equal(generatedFor(rule)?.replace(/ #.*/, ""), expected, rule);
});

test("generated rules are added once, and go with their rule or their pooler", () => {
  const section = { pg_hba: ["host all app all md5", "host all all all reject"] };
  const plain = { postgresql: section, nodes: { a: section } };
  const extended = withLookupRules(plain, [lookup]);
  assert.match(extended.nodes?.a?.pg_hba?.[1] ?? "", /^host all lookup all /);
  assert.deepEqual(withLookupRules(extended, [lookup]), extended);
  assert.deepEqual(withLookupRules(extended, []), plain);
  const withoutApp = { postgresql: { pg_hba: extended.postgresql?.pg_hba?.slice(1) ?? [] } };
  assert.deepEqual(withLookupRules(withoutApp, [lookup]).postgresql?.pg_hba, ["host all all all reject"]);
});

test("a rule that names several roles of a pooler gets one rule for each pooler", () => {
  const lookups = [lookup, { role: "other", entries: ["public"] }, { role: "unrelated", entries: ["shop"] }];
  const rules = withLookupRules({ postgresql: { pg_hba: ["host all app,+readers all md5"] } }, lookups).postgresql
    ?.pg_hba;
  assert.deepEqual(
    rules?.map((rule) => rule.split(" ")[2]),
    ["app,+readers", "lookup", "other"],
  );
});

test("rules for more keys than the configuration can hold are refused with the cause", () => {
  const pg_hba = Array.from({ length: 2000 }, (_, index) => `host t${index} t${index} all md5`);
  const lookups = Array.from({ length: 200 }, (_, index) => ({ role: `lookup${index}`, entries: ["public"] }));
  assert.throws(() => withLookupRules({ postgresql: { pg_hba } }, lookups), /rules for 200 proxy keys exceed/);
});
